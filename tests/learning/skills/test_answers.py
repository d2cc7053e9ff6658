"""Metrics, answer checks and metric inference, on model-written cases."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.answers import METRIC_NAMES, check_answer, infer_metric, score_answer
from symphony_fl.learning.skills.text import reopen_thoughts

WORKED = [f"It starts with {n}.\nThen {n} + 2 = {n + 2}.\n#### {n + 2}" for n in range(1, 41)]
TEXT_METRICS = [metric for metric in METRIC_NAMES if metric != "python"]


@pytest.mark.parametrize(
    ("metric", "answer", "right", "wrong"),
    [
        ("exact", "Paris", [" Paris \nmore"], ["paris", "Paris."]),
        ("exact", "a\r\n b", ["a \n b\n"], ["a", "a\nb", "a\n b\nc"]),
        ("match", "O'Neil", ["O’Neil", "“o'neil”.", "Well:\n<answer>O'Neil</answer>"], ["Neil", ""]),
        ("f1", "red\nhouse", ["the house\nred"], ["boat"]),
        ("numeric", "1/2", ["0.5", ".5", r"It is \frac{1}{2}."], ["2", "1", "1/0"]),
        ("numeric", "0.5", [".5", "about .5"], ["5", "so...5"]),
        (
            "numeric",
            "5",
            ["It covers 5 m2.", "2 + 2 = 4\n4 + 1 = 5\nDone", "5\nQ: 6"],
            ["-$5", "#### 4 or 5"],
        ),
        ("numeric", "5", ["The answer is 5.\nI added 2 and 3.", r"\boxed{x = 5}"], ["five", "5" * 5000]),
        ("numeric", "-5", ["-$5", "It is −5."], ["5", "pages 3-5", "10 - 5"]),
        ("numeric", "6", ["#### 1. Add them\n3 + 3\n#### 6"], ["5/6"]),
        ("numeric", "10000001", ["10,000,001"], ["10000002"]),
        ("numeric", "6.6e-34", ["h = 6.60e-34"], ["0", "34"]),
        ("contains", "5", ["It is 5.", "5km"], ["15", "5.5", "0.5", "-5", "5,000"]),
        ("contains", "Oslo", ["In\nOslo, I think"], ["<think>Oslo or Bern?</think>Bern", "Oslofjord"]),
        ("contains", "北京", ["首都是北京市"], ["上海"]),
        ("math", "5", ["So:\n\\boxed{5}", "It makes 5 pears.", "x = 5", "$5", "2+3"], ["5x", "5 + y"]),
        ("math", "7", [r"\boxed{7}", r"\boxed{\frac{14}{2}}"], [r"\boxed{7} no, \boxed{8}"]),
        ("math", "3x", ["x + 2x", "We get $3 x$ here.", "The answer is 3x."], ["3y", "3"]),
        ("math", "(1, 2)", ["(1,2)", r"\left(1, 2\right)"], ["(5, 2)", "2", "(2, 1)"]),
        ("math", "1,024", ["2**10", "2^10", "1024"], ["24"]),
        ("math", r"(2, \infty)", [r"$\left(2,\infty\right)$"], [r"[2, \infty)"]),
        ("python", "[[[1],2]]", ["```python\ndef f(x):\n    return x+1\n```"], ["def f(x):\n    return x"]),
    ],
)
def test_scores(metric: str, answer: str, right: list[str], wrong: list[str]) -> None:
    scores = {completion: score_answer(metric, [answer], completion) for completion in right + wrong}
    assert scores == dict.fromkeys(right, 1.0) | dict.fromkeys(wrong, 0.0)


@pytest.mark.parametrize(
    ("skill", "answer", "completion"),
    [("gsm8k", "18", "#### Step 1: add\n9+9=18\n#### 18"), ("nq", "O'Neil", "O’Neil")],
)
def test_built_in_skills_share_the_extractor(skill: str, answer: str, completion: str) -> None:
    assert get_skill(skill).verify(Task(skill, "", answer), completion) == 1


@pytest.mark.parametrize("metric", ["numeric", "math"])
def test_worked_solutions_are_gold_answers(metric: str) -> None:
    for result, solution in enumerate(WORKED, 3):
        replies = (solution, str(result), str(result - 2))
        assert [score_answer(metric, [solution], reply) for reply in replies] == [1, 1, 0]


@pytest.mark.parametrize("metric", [metric for metric in TEXT_METRICS if metric != "json"])
def test_only_finished_reasoning_scores(metric: str) -> None:
    assert score_answer(metric, ["6", "7"], "<think>8?</think>\n7") == 1
    for completion in ("<think>7", "Well <think>\n#### 7", "<think>a</think><think>7", "<think>7</think>"):
        assert score_answer(metric, ["7"], completion) == 0


def test_reasoning_that_the_prompt_opens_must_end() -> None:
    cases = [("<think>\n", "7"), ("<think>\n", "8</think>7"), ("<think></think>", "7"), ("", "7")]
    assert [score_answer("numeric", ["7"], reopen_thoughts(*case)) for case in cases] == [0, 1, 1, 1]


PIECES = ["####", "\\boxed{", "<answer>", "</answer>", "<think>", "</think>", "answer:", *"}\n\r 10/.-$ae"]


@given(st.sampled_from(TEXT_METRICS), st.text() | st.lists(st.sampled_from(PIECES)).map("".join))
def test_an_answer_is_accepted_exactly_if_it_scores_one(metric: str, answer: str) -> None:
    assert (check_answer(metric, answer) is None) == (score_answer(metric, [answer], answer) == 1)


@pytest.mark.parametrize(
    "answer", ["x", "[]", "[[1, 2]]", "3", '{"ab": 1}', "[[[NaN], 1]]", f"[[{'[' * 12}{']' * 12}, 1]]"]
)
def test_malformed_test_cases_are_reported(answer: str) -> None:
    assert "as JSON" in str(check_answer("python", answer))


def test_unknown_metric() -> None:
    with pytest.raises(SkillError, match="choose one of exact"):
        score_answer("bleu", ["a"], "a")


@pytest.mark.parametrize(
    ("answers", "metric"),
    [
        (WORKED, "numeric"),
        (["1,200", "-0.5", "1/2", "$3", "4%"], "numeric"),
        (["007", "012"], "match"),
        ([r"\frac{x}{2}", "3"], "math"),
        (["card_lost", "top_up"] * 3, "match"),
        (["C", "C#", "C++"] * 3, "match"),
        (["yes!", "yes?"] * 3, "exact"),
        (["Oslo", "1972", "Leonardo da Vinci"], "match"),
        (["Open the settings and choose a new password there."], "f1"),
        (["[[[1], 2]]"], "python"),
    ],
)
def test_infer_metric(answers: list[str], metric: str) -> None:
    assert infer_metric([[answer] for answer in answers]) == metric
