"""Rows in the layouts of published datasets. All data here is model-written."""

from __future__ import annotations

import json

import pandas
import pytest

from symphony_fl.data.examples import load_examples
from symphony_fl.data.tables import DataError

TOOL = {"type": "function", "function": {"name": "stock"}}
CALL = '<tool_call>\n{"name": "stock", "arguments": {"item": 1}}\n</tool_call>'
BLOCK = "<think>\nR\n</think>\n\nA"


def user(text="Q"):
    return {"role": "user", "content": text}


def reply(text="A", **fields):
    return {"role": "assistant", "content": text, **fields}


def system(text):
    return {"role": "system", "content": text}


@pytest.fixture(params=["jsonl"])
def load(request, tmp_path):
    def load_rows(*rows, **options):
        file = tmp_path / f"rows.{request.param}"
        if request.param == "jsonl":
            file.write_text("".join(json.dumps(row) + "\n" for row in rows))
        else:
            getattr(pandas.DataFrame(rows), f"to_{request.param}")(file, index=False)
        return load_examples(file, **options)

    return load_rows


in_every_format = pytest.mark.parametrize("load", ["jsonl", "csv", "parquet"], indirect=True)


@in_every_format
@pytest.mark.parametrize(
    ("row", "messages"),
    [
        ({"System": "S", "instruction": "Q", "input": "", "output": "A"}, [system("S"), user()]),
        ({"history": [["q", "a"]], "question": "Q", "answer": "A"}, [user("q"), reply("a"), user()]),
        (
            {"history": [user("q"), reply("a")], "question": "Q", "answer": "A"},
            [user("q"), reply("a"), user()],
        ),
        ({"system": "S", "messages": [system("S"), user(), reply()]}, [system("S"), user()]),
        ({"question": [[user()]], "answer": "A"}, [user()]),
        ({"system": "", "history": [], "question": "Q", "answer": "A"}, []),
    ],
)
def test_system_and_history_are_part_of_the_prompt(load, row, messages):
    examples = load(row)
    assert (list(examples[0].messages), examples[0].answers, examples.report()) == (messages, ("A",), [])


@in_every_format
@pytest.mark.parametrize(
    ("options", "answers"),
    [
        ({"choices": ["x", "y"]}, {"answer": [0, 1]}),
        ({"choices": ["x", "y"]}, {"answer": [1.0, 2.0]}),
        ({"options": ["x", "y"]}, {"answer": ["(a)", "B"]}),
        ({"options": ["x", "y"]}, {"answer": ["x", "y"]}),
        ({"choices": {"text": ["x", "y"], "label": ["1", "2"]}}, {"answerKey": ["1", "2"]}),
        ({"options": {"A": "x", "B": "y"}}, {"answer_idx": ["A", "B"]}),
        ({"A": "x", "B": "y", "C": ""}, {"answer": ["A", "B"]}),
        ({"option1": "x", "option2": "y"}, {"answer": ["1", "2"]}),
    ],
)
def test_options_are_listed_and_answered_by_letter(load, options, answers):
    ((column, values),) = answers.items()
    examples = load(
        *({"question": f"Q{index}", **options, column: value} for index, value in enumerate(values))
    )
    assert [(one.prompt, one.answers) for one in examples] == [
        ("Q0\nA. x\nB. y", ("A", "A. x")),
        ("Q1\nA. x\nB. y", ("B", "B. y")),
    ]


def test_an_answer_that_names_no_option_is_skipped(load):
    examples = load(*({"question": n, "choices": ["x", "y"], "answer": a} for n, a in enumerate("ABE")))
    assert examples.report() == [
        "Skipped row 3: the answer names no option; it must be a letter, as in the other rows"
    ]


def test_operands_are_not_options(load):
    assert load({"question": "Larger?", "a": 3, "b": 5, "answer": 5})[0].prompt == "Larger?"


def test_a_list_of_labels_is_one_answer_and_a_list_of_answers_is_not(load):
    lists = [["x", "y"], [], ["a, b", "c"], [0, 1, 0]]
    examples = load(*({"text": n, "labels": labels} for n, labels in enumerate(lists)))
    assert examples.first_answers() == ["x, y", "none", '["a, b", "c"]']
    assert "row 4: the list of labels repeats a value" in examples.report()[0]
    row = {"question": "Q", "answers": ["x", "y"]}
    assert (load(row)[0].answers, load(row, multilabel=True)[0].answers) == (("x", "y"), ("x, y",))


@in_every_format
def test_bad_replies_are_skipped_but_false_is_a_class(load):
    examples = load(*({"prompt": "Q", "completion": str(n), "label": n == 1} for n in range(2)))
    assert examples.first_answers() == ["1"]
    assert examples.report()[0].endswith("marked as a bad reply in 'label'")
    assert len(load(*({"text": f"Q{n}", "label": n == 1} for n in range(2)))) == 2


def test_dotted_names_reach_nested_fields(load):
    row = {"data": {"text": "Q", "site": "x"}, "reward_model": {"ground_truth": 30}}
    examples = load(row, template="{data.text}?")
    assert (examples[0].prompt, examples[0].answers, examples.column("data.site")) == ("Q?", ("30",), ["x"])
    with pytest.raises(DataError, match="no column 'data.txt' .*'data.text'"):
        load(row, prompt="data.txt")


def test_a_prompt_that_ends_with_the_assistant_is_continued(load):
    messages = [user(), reply("Well,")]
    assert load({"prompt": messages, "completion": "A"})[0].prefill == "Well,"
    assert load({"prompt": messages}, require_answer=False)[0].prefill == "Well,"
    assert (
        load({"messages": messages, "answer": "A"})[0].prefill == ""
    )  # a complete reply would leak the answer


@in_every_format
def test_every_reply_is_an_example_unless_its_weight_is_zero(load):
    turns = [
        reply("Hi"),
        user("1"),
        reply("a", weight=0),
        user("2"),
        reply("b"),
        user("3"),
        reply("c"),
        user("4"),
    ]
    examples = load({"messages": turns}, {"messages": [user(), reply()]})
    assert [(len(one.messages), *one.answers) for one in examples] == [(4, "b"), (6, "c"), (1, "A")]


@pytest.mark.parametrize(
    "row",
    [
        {"messages": [user(), reply(reasoning_content="R")]},
        {"messages": [user(), reply(BLOCK, reasoning="R")]},
        {"question": "Q", "Complex_CoT": "R", "response": "A"},
    ],
)
def test_reasoning_precedes_the_answer_once(load, row):
    assert load(row)[0].answers == (BLOCK,)


@in_every_format
@pytest.mark.parametrize(
    "row",
    [
        {
            "messages": [
                user(),
                reply(None, tool_calls=[{"function": {"name": "stock", "arguments": '{"item": 1}'}}]),
            ]
        },
        {"query": "Q", "answers": '[{"name": "stock", "arguments": {"item": 1}}]'},
        {
            "conversations": [
                {"from": "human", "value": "Q"},
                {"from": "function_call", "value": '{"name": "stock", "arguments": {"item": 1}}'},
            ]
        },
    ],
)
def test_tool_calls_are_targets_and_tools_are_in_the_system_message(load, row):
    (example,) = load(row | {"tools": [TOOL]})
    assert example.answers == (CALL,) and json.dumps(TOOL) in example.messages[0]["content"]


def test_a_malformed_call_is_skipped_by_number(load):
    broken = reply(None, tool_calls=[{"name": "stock", "arguments": "{"}])
    examples = load({"messages": [user("1"), reply()]}, {"messages": [user("2"), broken]})
    assert examples.report() == ["Skipped row 2: a tool call's arguments must be valid JSON"]


@pytest.mark.parametrize(
    ("column", "value", "advice"),
    [
        ("context", "text", "add {context} to `template`"),
        ("history", "Smoker since 1990.", "add {history} to `template`"),
        ("image", "a.png", "only text is supported"),
    ],
)
def test_an_unused_column_that_looks_like_input_gets_a_warning(load, column, value, advice):
    _, warning = load({"question": "Q", "answer": "A", column: value, "site": "x"}).report()
    assert warning.startswith(f"warning: the unused column {column!r}") and warning.endswith(advice)


def test_a_column_that_decides_the_answer_gets_a_warning(load):
    rows = [{"id": n, "question": n // 2, "tongue": n % 2, "answer": n % 2, "site": "x"} for n in range(8)]
    (warning,) = (line for line in load(*rows).report() if line.startswith("warning"))
    assert "'tongue' differs between rows with one prompt and different answers" in warning


def test_the_plain_layout_reads_only_prompt_and_answer(load):
    examples = load({"system": "S", "question": "Q", "labels": ["x", "y"]}, use_layout=False)
    assert (examples[0].prompt, examples[0].answers) == ("Q", ("x", "y"))
    assert examples.report()[-1].endswith("set `layout: auto` to use it")
    assert len(load({"messages": [user(), reply(), user(), reply()]}, use_layout=False)) == 1
