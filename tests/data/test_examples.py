"""Rows become prompts and answers. All data here is model-written."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest

from symphony_fl.data.examples import load_examples
from symphony_fl.data.tables import PROGRESS_ROWS, DataError
from symphony_fl.data.templates import escape, split_template

SYSTEM = {"role": "system", "content": "Be brief."}
USER = {"role": "user", "content": "Q"}
REPLY = {"role": "assistant", "content": "A"}
ALPACA = {"instruction": "Add 1.", "input": "3", "output": "4"}


@pytest.fixture
def load(tmp_path: Path):
    def load_rows(*rows, **options):
        (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        return load_examples(tmp_path / "rows.jsonl", **options)

    return load_rows


@pytest.mark.parametrize(
    ("row", "options", "prompt", "answers"),
    [
        ({"prompt": " Q\n", "answer": "A", "text": "x", "label": "y"}, {}, " Q\n", ("A",)),
        ({"Question": "Q", "ANSWER": "1 + 2 = 3.\n#### 3"}, {}, "Q", ("1 + 2 = 3.\n#### 3",)),
        ({"text": "Q", "category": "A"}, {}, "Q", ("A",)),
        ({"text": "Q", "label": 0, "label_text": "A"}, {}, "Q", ("A",)),
        ({"id": 1, "review": "Q", "label": "A"}, {}, "Q", ("A",)),
        ({"Ticket Text": "Q", "Team": "A"}, {"prompt": "ticket_text", "answer": "team"}, "Q", ("A",)),
        ({"prompt": "Q"}, {"require_answer": False}, "Q", ()),
        (ALPACA, {}, "Add 1.\n\n3", ("4",)),
        (ALPACA, {"prompt": "instruction", "answer": "output"}, "Add 1.\n\n3", ("4",)),
        (ALPACA | {"input": ""}, {}, "Add 1.", ("4",)),
        ({"a.b": "{c}", "c": 2, "label": "A"}, {"template": "{{{a.b}}} {C}"}, "{{c}} 2", ("A",)),
        ({"messages": [USER, REPLY]}, {}, "Q", ("A",)),
    ],
)
def test_columns(load, row, options, prompt, answers) -> None:
    examples = load(row, **options)
    (example,) = examples
    assert (example.prompt, example.answers, example.columns) == (prompt, answers, row)
    assert int(examples.hashes[0]) == int.from_bytes(hashlib.sha256(prompt.encode()).digest()[:8], "big")
    assert examples.lengths[0] == len(prompt)
    saved = {
        "prompt": examples.prompt_column,
        "answer": examples.answer_column,
        "template": examples.template,
    }
    assert load(row, **options | saved)[0] == example


@pytest.mark.parametrize(
    ("value", "answers"),
    [
        (0, ("0",)),
        (3.0, ("3",)),
        (1e-7, ("0.0000001",)),
        (10**30, (str(10**30),)),
        (False, ("false",)),
        ([3, "3 pears", "", "3"], ("3", "3 pears")),
        ({"text": ["A"], "answer_start": [4]}, ("A",)),
        ([[[1], 2]], ("[[[1], 2]]",)),
    ],
)
def test_answers(load, value, answers) -> None:
    assert load({"prompt": "Q", "answer": value})[0].answers == answers


@pytest.mark.parametrize(
    ("row", "messages"),
    [
        ({"prompt": [SYSTEM, USER], "answer": "A"}, (SYSTEM, USER)),
        ({"prompt": [USER], "completion": [REPLY]}, (USER,)),
        ({"prompt": "Q", "messages": [USER, REPLY, USER, REPLY], "category": "x"}, (USER, REPLY, USER)),
        ({"conversations": [{"from": "human", "value": "Q"}, {"from": "gpt", "value": "A"}]}, (USER,)),
        ({"messages": [USER | {"content": [{"type": "text", "text": "Q"}]}, REPLY]}, (USER,)),
    ],
)
def test_conversations(load, row, messages) -> None:
    examples = load(row)
    assert examples.conversational and (examples[-1].messages, examples[-1].answers) == (messages, ("A",))


@pytest.mark.parametrize(
    ("row", "options", "message"),
    [
        (
            {"text": 1, "question": 2, "label": 3},
            {},
            "'text', 'question' could each be the prompt; set `prompt`",
        ),
        (
            {"text": 1, "intent": 2, "label": 3},
            {},
            "'intent', 'label' could each be the answer; set `answer`",
        ),
        ({"prompt": "Q"}, {}, "no answer column.*`rewards`"),
        (ALPACA, {"answer": "gold"}, "no column 'gold' .*'instruction', 'input', 'output'"),
        (ALPACA, {"template": "{input.__class__}"}, "no column 'input.__class__'"),
        (ALPACA, {"template": "{input"}, "stray '{'"),
        (ALPACA, {"template": "input"}, "names no column"),
        (ALPACA, {"template": "{input}{output}", "answer": "output"}, "contains the answer"),
        (ALPACA, {"template": "{input}", "prompt": "instruction"}, "does not use the prompt column"),
        ({"messages": [USER, REPLY]}, {"template": "{messages}"}, "take no `template`"),
        ({"messages": [SYSTEM, REPLY]}, {}, "no usable rows. Skipped row 1: no user message"),
    ],
)
def test_errors_name_the_fix(load, row, options, message) -> None:
    with pytest.raises(DataError, match=f"rows.jsonl: .*{message}"):
        load(row, **options)


def test_bad_rows_are_reported_by_number(load) -> None:
    pairs = [("a", 1), ("a", 1), ("a", 2), ("b", ""), ("c", float("nan")), (" ", 1), ("d", "x"), ("b", 5)]
    rows = [{"prompt": prompt, "answer": answer, "site": site} for site, (prompt, answer) in enumerate(pairs)]
    examples = load(*rows, check_answer=lambda answer: None if answer.isdigit() else "not a number")
    assert [example.number for example in examples[:]] == [1, 8]
    assert examples.first_answers() == ["1", "5"] and examples.column("Site") == [0, 7]
    assert examples.report() == [
        "Skipped row 4, row 5: no answer in 'answer'",
        "Skipped row 2: duplicate prompt",
        "Skipped row 3: duplicate prompt with a different answer",
        "Skipped row 6: 'prompt' is empty",
        "Skipped row 7: not a number",
        "Columns not in the prompt or answer: 'site'",
    ]
    assert len(load(*rows, deduplicate=False)) == 5


def test_two_spellings_of_a_label_are_reported(load) -> None:
    (line,) = load({"text": "a", "label": "late"}, {"text": "b", "label": "Late."}).report()
    assert "'late' (row 1) and 'Late.' (row 2)" in line


def test_large_files_report_progress(load) -> None:
    lines: list[str] = []
    load(*({"text": index, "label": "a"} for index in range(PROGRESS_ROWS)), progress=lines.append)
    assert lines == ["Reading rows.jsonl: 100,000 rows", "Checking rows.jsonl: 100,000 of 100,000 rows"]


def test_escaped_text_is_literal() -> None:
    assert split_template(escape("{a} {") + "{x} and {y}" + escape("}}")) == ("{a} {", "}}")
    assert split_template("") == ("", "")
