"""Right answers score 1 however they are written, and wrong ones do not. All data here is model-written."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from symphony_fl.data.labels import join_labels, split_labels
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.answers import (
    METRIC_NAMES,
    check_answer,
    infer_metric,
    score_answer,
    score_fields,
)
from symphony_fl.learning.skills.corruptions import corrupt_answer

EMPHASIS = [
    "**%s**",
    "*%s*",
    "***%s***",
    "__%s__",
    "_%s_",
    "`%s`",
    r"\textbf{%s}",
    r"$\mathbf{%s}$",
    r"**\emph{%s}**",
]
PAYMENT = {"payer": "Ana", "payee": "Bo", "amount": 1.5, "currency": "EUR"}
ALARM = {"intent": "alarm_set", "slots": {"time": "five am"}}
ADVICE = "请先关闭电源，然后等待十分钟再重新启动第三号设备。"

words = st.text("bcdefg", min_size=2, max_size=6)
decimals = st.decimals(-999, 999, places=2).filter(lambda number: number % 1 != 0).map(str)
scalars = st.booleans() | st.integers(-99, 99) | st.floats(-9, 9) | words
values = st.recursive(
    scalars,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(words, inner, max_size=3),
    max_leaves=8,
)
objects = st.dictionaries(words, values, min_size=1, max_size=4)


def score(metric, gold, reply):
    gold, reply = (one if isinstance(one, str) else json.dumps(one) for one in (gold, reply))
    return score_answer(metric, [gold], reply)


def call(name, **arguments):
    return {"name": name, "arguments": arguments}


@pytest.mark.parametrize(
    ("gold", "right", "wrong"),
    [
        ("25 mg", ["25 MG.", "２５ mg"], ["2.5 mg", "2-5 mg", "-25 mg", "2,5 mg", ".25 mg", "<25 mg"]),
        ("-12.5", ["−12.5", "(-12.5)", "-$12.5"], ["12.5", "-125"]),
        ("0.5", [".5"], ["5", "05"]),
        ("1,000", ["1000"], ["1.000", "10,00"]),
        ("1/12/2024", ["1 / 12 / 2024"], ["11/2/2024", "12/1/2024"]),
        ("1972–73", ["1972-73", "1972 - 73"], ["197273"]),
        ("1:15", ["1:15."], ["11:5", "115"]),
        ("x - 1", ["x-1"], ["x + 1", "x * 1", "x / 1", "x 1", "-x - 1"]),
        ("age >= 5", ["age>=5"], ["age <= 5", "age > 5", "age != 5"]),
        ("(1 + 2) * 3", ["(1+2)*3", "(1 + 2) × 3"], ["1 + 2 * 3", "1 + (2 * 3)"]),
        ("A-", ["a-."], ["A+", "A", "B-"]),
        ("C++", ["c++"], ["C", "C#"]),
        ("COVID-19", ["covid19"], ["covid-20"]),
        ("card_lost", ["Card lost"], ["card"]),
        ("Paris", [r"$\boxed{\text{Paris}}$", "- Paris", "# Paris"], ["Rome"]),
        ("零下-5度", ["零下 -5 度。"], ["零下5度"]),
    ],
)
def test_normalisation_keeps_the_meaning(gold, right, wrong):
    scores = {reply: score("match", gold, reply) for reply in right + wrong}
    assert scores == dict.fromkeys(right, 1) | dict.fromkeys(wrong, 0)


@pytest.mark.parametrize("style", EMPHASIS)
def test_emphasis_is_ignored(style):
    for metric, gold, reply in [
        ("match", "New York", "%s"),
        ("f1", "New York", "%s."),
        ("contains", "New York", "It is %s."),
        ("set", "login", "%s"),
        ("numeric", "-2.5", "It is %s."),
        ("math", "-18", "%s"),
        ("math", "3x", "The answer is %s."),
        ("math", r"\frac{1}{2}", r"So \boxed{%s}"),
    ]:
        assert score(metric, gold, reply % (style % gold)) == 1, (metric, gold)
        assert score(metric, gold, reply % (style % "7")) == 0, (metric, gold)
    for reply in (
        style % "18",
        "9 + 9\n#### " + style % "18",
        style % "#### 18",
        r"\boxed{%s}" % (style % "18"),
    ):
        assert [get_skill("gsm8k").verify(Task("gsm8k", "", gold), reply) for gold in ("18", "8")] == [1, 0]


def test_operators_are_not_emphasis():
    assert score("math", "24", "2*3*4") == score("math", "72", "2**3*3**2") == 1
    assert score("match", "234", "2*3*4") == 0


def test_a_decimal_comma_is_not_dropped():
    assert [score("numeric", "12,5", reply) for reply in ("12.5", "12,50", "125")] == [1, 1, 0]


def test_f1_counts_characters_in_scripts_without_spaces():
    assert score("f1", ADVICE, ADVICE[1:]) == pytest.approx(44 / 45)
    assert score("f1", ADVICE, "今天天气很好。") == 0
    assert 0.8 < score("f1", "กรุณาปิดเครื่องก่อน", "กรุณาปิดเครื่อง") < 1
    assert score("f1", "전원을 끄세요", "전원을 켜세요") == 0.5  # Korean has spaces


@pytest.mark.parametrize(
    ("gold", "reply", "expected"),
    [
        (PAYMENT, 'Sure:\n```json\n{"amount":1.50,"currency":"EUR","payee":"Bo","payer":"Ana"}\n```', 1),
        (PAYMENT, PAYMENT | {"payer": "Bo", "payee": "Ana"}, 0.5),
        (PAYMENT, PAYMENT | {"amount": 15}, 0.75),
        (PAYMENT, PAYMENT | {"amount": "1.5"}, 0.75),
        (PAYMENT, PAYMENT | {"note": None}, 0.8),
        (PAYMENT, json.dumps(PAYMENT)[:-1], 0),
        (PAYMENT, [PAYMENT], 0),
        ({"ok": True}, {"ok": 1}, 0),
        ({"a": 1, "b": None, "c": None}, {"a": 1}, 1),
        ({"a": 1, "b": None, "c": None}, {"a": None, "b": None, "c": None}, 0),
        ([1, 2, 3, 4], [2, 3, 4], 0.75),
        ([1, 2], [2, 1], 0.5),
        ([1], "[" * 5000, 0),
        ([1], "[1, NaN]", 0),
    ],
    ids=lambda value: str(value)[:20],
)
def test_json_gets_credit_per_field(gold, reply, expected):
    assert score("json", gold, reply) == expected


def test_fields_are_scored_separately():
    gold = [json.dumps(ALARM)]
    invented = ALARM | {"slots": {"time": "five am", "date": "today"}}
    assert score_fields("json", gold, json.dumps(invented)) == {"intent": 1, "slots": 0.5}
    assert score_fields("json", gold, "alarm_set") == {"intent": 0, "slots": 0}
    assert score_fields("json", ['{"slots": {}}'], json.dumps(ALARM)) == {"slots": 0}
    assert score_fields("json", ['{"a": 1}', *gold], f"<think>{{}}</think>{gold[0]}") == {
        "intent": 1,
        "slots": 1,
    }
    assert score_fields("match", gold, gold[0]) == score_fields("reward", [], "") == {}


def test_tool_calls_need_the_right_function_and_arguments():
    first, second = call("stock", item=1, shop="A"), call("stock", item=2, shop="A")
    gold = format_calls([first, second])
    assert score("tool_calls", gold, "Checking.\n" + format_calls([second, first])) == 1
    assert score("tool_calls", gold, format_calls(first)) == 0.5
    gold = format_calls(first)
    assert score("tool_calls", gold, {"name": "stock", "parameters": first["arguments"]}) == 1
    assert score_fields("tool_calls", [gold], format_calls(second)) == {"name": 1, "arguments": 0.5}
    assert score("tool_calls", gold, format_calls(first | {"name": "price"})) == 0
    assert (
        score("tool_calls", gold, "I cannot.") == score("tool_calls", "I cannot.", f"I cannot. {gold}") == 0
    )
    assert score("tool_calls", "I cannot.", "I cannot") == 1


def test_label_sets_are_scored_by_f1():
    replies = [
        "Login; billing.",
        "- login\n- billing",
        "['login', 'billing']",
        "billing",
        "billing, x, y",
        "none",
    ]
    assert [score("set", "billing, login", reply) for reply in replies] == [1, 1, 1, 2 / 3, 0.4, 0]
    assert [score("set", "none", reply) for reply in ("None.", "[]", "login", "")] == [1, 1, 0, 0]


@pytest.mark.parametrize(
    ("answers", "metric"),
    [
        ([f"{n}.5" for n in range(20)] + ["n/a"] * 8, "numeric"),
        ([f"{n}.5" for n in range(20)] + ["ask Bo"], "numeric"),
        ([*map(str, range(30)), r"\sqrt{2}"], "math"),
        ([json.dumps(ALARM)] * 8, "json"),
        ([f"[{n % 3}, {n % 2}]" for n in range(40)], "json"),
        (["No."] * 8 + [format_calls(call("stock"))], "tool_calls"),
        (["billing", "login", "billing;login"] * 4, "set"),
        (["Paris, France", "Lyon, France", "Rome"] * 8, "match"),
        ([ADVICE.replace("三", str(n)) for n in range(8)], "f1"),
        (["北京", "中华人民共和国", "上海"], "match"),
        (["Refund", "refund.", "card lost", "card_lost"] * 2, "match"),
    ],
)
def test_inferred_metric(answers, metric):
    assert infer_metric([[answer] for answer in answers]) == metric


def test_unusable_structured_answers_are_named():
    assert "must be a JSON object" in check_answer("json", "n/a")
    assert "`name` and `arguments`" in check_answer("tool_calls", "<tool_call>stock()</tool_call>")


@seed(1)
@given(st.sampled_from([name for name in METRIC_NAMES if name != "python"]), st.text(), st.text())
def test_scores_lie_between_zero_and_one(metric, gold, reply):
    assert 0 <= score(metric, gold, reply) <= 1


@seed(2)
@given(
    st.sampled_from(["match", "f1", "contains", "numeric", "math", "set"]),
    decimals,
    st.sampled_from(EMPHASIS),
)
def test_numbers_survive_emphasis_but_no_corruption(metric, number, style):
    assert score(metric, number, style % number) == 1
    variants = corrupt_answer(metric, number)
    assert len(variants) == 3
    assert [score(metric, number, style % wrong) for wrong in variants.values()] == [0, 0, 0]


@seed(3)
@given(objects, st.sampled_from([None, 2]))
def test_json_ignores_layout_but_no_corruption(gold, indent):
    assert score("json", gold, json.dumps(gold, indent=indent, sort_keys=True, separators=(",", ":"))) == 1
    assert all(score("json", gold, wrong) < 1 for wrong in corrupt_answer("json", json.dumps(gold)).values())


@seed(4)
@given(objects, values)
def test_missing_and_invented_fields_cost_the_same(gold, extra):
    larger, share = gold | {"extra": extra}, len(gold) / (len(gold) + 1)
    assert score("json", gold, larger) == score("json", larger, gold) == share


@seed(5)
@given(st.sets(words, min_size=1), st.lists(words, min_size=1))
def test_set_is_the_f1_of_the_labels(gold, reply):
    expected = 2 * len(gold & set(reply)) / (len(gold) + len(set(reply)))
    assert score("set", ", ".join(sorted(gold)), "; ".join(reply).upper()) == pytest.approx(expected)


@seed(6)
@given(st.lists(st.text("ab ,;|[]'\"", min_size=1), unique=True))
def test_joined_labels_are_read_back(labels):
    assert split_labels(join_labels(labels)) == labels
