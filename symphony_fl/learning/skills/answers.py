r"""Metrics that score a completion against gold answers, for built-in skills, users' rows and evaluation.

    exact     equal text, apart from surrounding white space
    match     equal text after SQuAD's normalisation: no case, punctuation or articles
    f1        word overlap after the same normalisation
    contains  the answer occurs in the completion, and not as part of a longer word or number
    numeric   equal numbers: integers exactly, others to a relative 1e-6
    math      equal expressions, according to math-verify
    python    share of the test cases ``[[arguments, value], ...]`` that the completion's function passes

Scores are in [0, 1], and the best of several answers counts. Gold answers and completions pass through the same
extraction, so a worked solution that ends in ``#### 7`` or ``\boxed{7}`` is a valid gold answer.
"""

from __future__ import annotations

import json
import re
import statistics
from collections.abc import Callable, Sequence
from fractions import Fraction
from typing import Any

from symphony_fl.learning.executors.python import Call, run_calls
from symphony_fl.learning.executors.python_syntax import same_value
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.metrics import exact_match, f1, first_line, math_equal, normalise_answer
from symphony_fl.learning.skills.numbers import read_last_number, read_lone_number, read_number
from symphony_fl.learning.skills.text import answer_block, find_marked_answer, unwrap_answer, without_thoughts

TOLERANCE = Fraction(1, 10**6)
MAX_CASES = 32  # per answer of the python metric
_INFERENCE_ROWS = 2000
_INFERENCE_SHARE = 0.98  # a few malformed answers do not change the inferred metric
_SHORT_ANSWER_WORDS = 6

_PLAIN_NUMBER = re.compile(
    r"[-+−]?[$€£]?(?:0|[1-9]\d{0,2}(?:,\d{3})+|[1-9]\d*|(?=\.\d))(?:\.\d+)?(?:[eE][-+]?\d+)?"
)
_LATEX = re.compile(r"\\(?:boxed|[dt]?frac|sqrt|pi)\b")
_PROSE = re.compile(r"(?<!\S)[^\W\d_]{2,}[:,]?\s+(?![-+*/^=]\s)|\d\s+[^\W\d_]{3,}")
_INLINE_MATH = re.compile(r"\$([^$]{1,200})\$(?!\d)|\\[(\[](.{1,200}?)\\[)\]]")
_CONCLUSION = re.compile(r"\banswer(?: is\b:?|:)", re.IGNORECASE)
_WORD_CHARACTER = r"[^\W\u0e00-\u1dff\u2e80-\U0010ffff]"  # except in scripts without spaces between words


def score_answer(metric: str, answers: Sequence[str], completion: str) -> float:
    """Return the best score of `completion` against any of `answers`. Reasoning blocks are never scored."""
    compare = _get_metric(metric)
    reply = without_thoughts(completion).strip()
    golds = (without_thoughts(answer).strip() for answer in answers)
    return max((compare(gold, reply) for gold in golds if gold and reply), default=0.0)


def check_answer(metric: str, answer: str) -> str | None:
    """Return the reason why no completion can score 1 against `answer`, or None if the answer is usable."""
    _get_metric(metric)
    gold = without_thoughts(answer).strip()
    if not gold:
        return "the answer contains only a reasoning block" if answer.strip() else "the answer is empty"
    if metric == "numeric" and extract_number(gold) is None:
        return f"answer {answer[:60]!r} has no numeric result (metric 'numeric')"
    if metric == "python" and not _parse_cases(gold):
        return (
            f"answer {answer[:60]!r} must be 1 to {MAX_CASES} pairs [[arguments, value], ...] as JSON "
            "(metric 'python')"
        )
    return None


def infer_metric(answer_lists: Sequence[Sequence[str]]) -> str:
    """Choose a metric from an evenly spaced sample of the rows' accepted answers."""
    stride = max(1, len(answer_lists) // _INFERENCE_ROWS)
    rows = (answer_lists[index] for index in range(0, len(answer_lists), stride))
    answers = [text for row in rows if row and (text := without_thoughts(row[0]).strip())]
    if not answers:
        return "exact"
    enough = _INFERENCE_SHARE * len(answers)
    if sum(bool(_parse_cases(answer)) for answer in answers) >= enough:
        return "python"
    results = [find_marked_answer(answer) or answer for answer in answers]
    if sum(map(_is_quantity, results)) >= enough:
        return "numeric"
    if sum(bool(_LATEX.search(answer)) for answer in answers) >= len(answers) / 10:
        return "math"
    distinct = {unwrap_answer(answer).lower() for answer in answers}
    if len(distinct) <= len(answers) / 2:  # labels; normalisation must not merge C, C# and C++
        return "match" if len(set(map(normalise_answer, distinct))) == len(distinct) else "exact"
    words = statistics.median(len(answer.split()) for answer in distinct)
    return "f1" if words > _SHORT_ANSWER_WORDS else "match"


def extract_number(text: str, *, strict: bool = False) -> Fraction | None:
    """Return the marked result of `text`, else a number alone on its first line, else its last number.

    With `strict`, a number inside prose does not count, as in the GSM8K benchmark.
    """
    marked = find_marked_answer(text)
    if marked is not None:
        return read_number(marked if strict else _CONCLUSION.split(marked)[-1].rpartition("=")[2])
    number = read_lone_number(first_line(text))
    if number is not None or strict:
        return number
    *before, conclusion = _CONCLUSION.split(text)
    number = read_number(first_line(conclusion)) if before else None
    return read_last_number(text) if number is None else number


def _is_quantity(text: str) -> bool:
    """Tell whether `text` is a number, fraction or percentage, rather than a code such as 007."""
    return all(_PLAIN_NUMBER.fullmatch(part) for part in text.removesuffix("%").split("/", 1))


def _extract_expression(text: str) -> str:
    """Return the marked result of `text`, else the formula on its first or last line."""
    marked = find_marked_answer(text)
    if marked is not None:
        return marked
    lines = [line.strip() for line in _CONCLUSION.split(text)[-1].split("\n") if line.strip("$\\[] \r")] or [
        text
    ]
    line = lines[-1] if _PROSE.search(lines[0]) or "=" in lines[0] else lines[0]
    formulas = _INLINE_MATH.findall(line) if _PROSE.search(line) else []
    return "".join(formulas[-1]) if formulas else line.removesuffix(".")


def _select_lines(gold: str, reply: str) -> str:
    """Return the part of `reply` to compare: its first line, unless the gold answer has several."""
    return reply if "\n" in gold else first_line(reply)


def _score_exact(gold: str, reply: str) -> float:
    expected, actual = (
        [line.rstrip() for line in text.split("\n")] for text in (gold, _select_lines(gold, reply))
    )
    return float(expected == actual)


def _score_match(gold: str, reply: str) -> float:
    gold = unwrap_answer(gold)
    return exact_match(_select_lines(gold, unwrap_answer(reply)), [gold])


def _score_f1(gold: str, reply: str) -> float:
    gold = unwrap_answer(gold)
    return f1(_select_lines(gold, unwrap_answer(reply)), [gold])


def _score_contains(gold: str, reply: str) -> float:
    pattern = re.escape(gold)
    if gold[0].isdecimal():
        pattern = rf"(?<!\d[.,])(?<!(?<!\w)[-−.]){pattern}"
    if gold[-1].isdecimal():
        pattern += r"(?![.,]?\d)"  # a unit may follow
    elif re.match(_WORD_CHARACTER, gold[-1]):
        pattern += f"(?!{_WORD_CHARACTER})"
    if re.match(_WORD_CHARACTER, gold[0]):
        pattern = f"(?<!{_WORD_CHARACTER}){pattern}"
    return float(re.search(pattern, reply) is not None)


def _score_numeric(gold: str, reply: str) -> float:
    expected, actual = extract_number(gold), extract_number(reply)
    if expected is None or actual is None:
        return 0.0
    if expected.denominator == actual.denominator == 1:
        return float(expected == actual)
    return float(abs(expected - actual) <= TOLERANCE * abs(expected))


def _score_math(gold: str, reply: str) -> float:
    expected, actual = _extract_expression(gold), _extract_expression(reply)
    if expected == actual:
        return 1.0
    numeric = _is_quantity(expected) and (_PLAIN_NUMBER.fullmatch(actual) or _PROSE.search(actual))
    return float((numeric and _score_numeric(expected, actual)) or math_equal(expected, actual))


def _parse_cases(answer: str) -> list[Any]:
    """Return the test cases in a python answer; none if it is malformed."""
    try:
        cases = json.loads(answer)
        valid = len(cases) <= MAX_CASES and all(isinstance(arguments, list) for arguments, _ in cases)
    except (ValueError, TypeError, RecursionError):
        return []
    return list(cases) if valid else []


def _score_python(gold: str, reply: str) -> float:
    cases = _parse_cases(gold)
    if not cases:
        return 0.0
    code = answer_block(reply) if "```" in reply else reply
    outcomes = run_calls([Call(code, tuple(arguments)) for arguments, _ in cases])
    return statistics.fmean(
        not outcome.error and same_value(outcome.value, value)
        for outcome, (_, value) in zip(outcomes, cases, strict=True)
    )


_METRICS: dict[str, Callable[[str, str], float]] = {
    "exact": _score_exact,
    "match": _score_match,
    "numeric": _score_numeric,
    "f1": _score_f1,
    "contains": _score_contains,
    "math": _score_math,
    "python": _score_python,
}
METRIC_NAMES = tuple(_METRICS)


def _get_metric(metric: str) -> Callable[[str, str], float]:
    if metric not in _METRICS:
        raise SkillError(f"metric {metric!r} does not compare answers; choose one of {', '.join(_METRICS)}")
    return _METRICS[metric]
