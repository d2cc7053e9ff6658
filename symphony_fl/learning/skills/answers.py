r"""Metrics that score a completion against gold answers, for built-in skills, users' rows and evaluation.

    exact       equal text, apart from surrounding white space
    match       equal text after normalisation: no case, emphasis, articles or punctuation outside numbers
    f1          word overlap after the same normalisation; character overlap in scripts without spaces
    contains    the answer occurs in the completion, and not as part of a longer word or number
    numeric     equal numbers: integers exactly, others to a relative 1e-6
    math        equal expressions, according to math-verify
    python      share of the test cases ``[[arguments, value], ...]`` that the completion's function passes
    json        share of the fields that are right; missing and invented fields count as wrong
    tool_calls  the right functions (half of the score) with the right arguments; `f1` where no call is due
    set         F1 over labels, in any order

Scores are in [0, 1], and the best of several answers counts. Gold answers and completions pass through the same
extraction, so a worked solution that ends in ``#### 7`` or ``\boxed{7}`` is a valid gold answer.
"""

from __future__ import annotations

import json
import re
import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from decimal import Decimal
from fractions import Fraction
from typing import Any

from symphony_fl.data.labels import fold_label, split_labels
from symphony_fl.data.tool_calls import CALL_START
from symphony_fl.learning.executors.python import Call, run_calls
from symphony_fl.learning.executors.python_syntax import is_plain, same_value
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.metrics import (
    exact_match,
    f1,
    first_line,
    math_equal,
    normalise_answer,
    overlap_f1,
)
from symphony_fl.learning.skills.normalization import UNSPACED, normalize_text
from symphony_fl.learning.skills.numbers import read_last_number, read_lone_number, read_number
from symphony_fl.learning.skills.structured import (
    MAX_DEPTH,
    MAX_ITEMS,
    compare_calls,
    compare_fields,
    compare_json,
    find_calls,
    find_json,
)
from symphony_fl.learning.skills.text import (
    answer_block,
    find_marked_answer,
    strip_emphasis,
    unwrap_answer,
    without_thoughts,
)

TOLERANCE = Fraction(1, 10**6)
MAX_CASES = 32  # per answer of the python metric
_INFERENCE_ROWS = 2000
_INFERENCE_SHARE = 0.9  # a few malformed answers do not change the inferred metric
_SHORT_ANSWER_WORDS = 6
_ROWS_PER_LABEL = 4
_MISSING = frozenset(
    {"n/a", "na", "#n/a", "nan", "null", "none", "unknown", "missing", "tbd", "?", "-", "--", "–", "—"}
)

_PLAIN_NUMBER = re.compile(
    r"[-+−]?[$€£]?(?:0|[1-9]\d{0,2}(?:,\d{3})+|[1-9]\d*|(?=\.\d))(?:\.\d+)?(?:[eE][-+]?\d+)?"
)
_LATEX = re.compile(r"\\(?:boxed|[dt]?frac|sqrt|pi)\b")
_PROSE = re.compile(r"(?<!\S)[^\W\d_]{2,}[:,]?\s+(?![-+*/^=]\s)|\d\s+[^\W\d_]{3,}")
_INLINE_MATH = re.compile(r"\$([^$]{1,200})\$(?!\d)|\\[(\[](.{1,200}?)\\[)\]]")
_CONCLUSION = re.compile(r"\banswer(?: is\b:?|:)", re.IGNORECASE)
_DECIMAL_COMMA = re.compile(r"(?<![\d,.])(\d+),(\d{1,2}|\d{4,})(?![,.]?\d)")
_WORD = re.compile(rf"[{UNSPACED}]{{1,2}}|[^\s{UNSPACED}]+")  # about two characters where there are no spaces
_WORD_CHARACTER = r"[^\W\u0e00-\u1dff\u2e80-\U0010ffff]"  # except in scripts without spaces between words


def score_answer(metric: str, answers: Sequence[str], completion: str) -> float:
    """Return the best score of `completion` against any of `answers`, in [0, 1]. Reasoning blocks are never scored.

    Raises SkillError unless `metric` is in `METRIC_NAMES`.
    """
    compare = _get_metric(metric)
    reply = without_thoughts(completion).strip()
    golds = (without_thoughts(answer).strip() for answer in answers)
    return max((compare(gold, reply) for gold in golds if gold and reply), default=0.0)


def extract_answer(metric: str, completion: str) -> str:
    """Return the result that a metric reads in a completion, without the reasoning and markup around it.

    Without a result, return the text after the reasoning, or the whole completion if there is no such text.
    """
    reply = without_thoughts(completion).strip()
    if metric == "numeric" and (number := extract_number(reply)) is not None:
        if _is_quantity(written := _read_result(reply)) and extract_number(written) == number:
            return written
        decimal = Decimal(number.numerator) / number.denominator
        return f"{decimal:f}" if decimal == number else str(number)
    if metric == "math":
        reply = _extract_expression(strip_emphasis(reply))
    elif metric == "match":
        reply = _read_result(reply)
    elif metric in ("f1", "json", "set"):
        reply = unwrap_answer(reply)
    return reply or completion.strip()


def score_fields(metric: str, answers: Sequence[str], completion: str) -> dict[str, float]:
    """Return a score for each top-level field of the closest answer; none if the metric or the answer has no fields.

    The fields of tool calls are `name` and `arguments`. An invented top-level field lowers only `score_answer`.
    """
    if metric not in ("json", "tool_calls") or not answers:
        return {}
    closest = max(answers, key=lambda answer: score_answer(metric, [answer], completion))
    gold = without_thoughts(closest)
    reply = without_thoughts(completion)
    if metric == "json":
        return compare_fields(find_json(unwrap_answer(gold)), find_json(unwrap_answer(reply)))
    expected = find_calls(gold)
    return compare_calls(expected, find_calls(reply) or []) if expected else {}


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
            f"answer {answer[:60]!r} must be 1 to {MAX_CASES} pairs [[arguments, value], ...] as JSON, "
            "with finite numbers and at most ten levels in the arguments (metric 'python')"
        )
    if metric == "json" and find_json(unwrap_answer(gold)) is None:
        return (
            f"answer {answer[:60]!r} must be a JSON object or list of at most {MAX_DEPTH} levels and "
            f"{MAX_ITEMS:,} items per list (metric 'json')"
        )
    if metric == "tool_calls" and find_calls(gold) is None:
        return f"answer {answer[:60]!r} must have JSON with `name` and `arguments` in each {CALL_START}"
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
    if any(CALL_START in answer for answer in answers):
        return "tool_calls"
    present = [answer for answer in answers if answer.lower() not in _MISSING]
    if len(present) > len(answers) / 2 and (metric := _infer_value_metric(present)):
        return metric
    if sum(bool(_LATEX.search(answer)) for answer in answers) >= len(answers) / 10:
        return "math"
    if _are_label_sets(answers):
        return "set"
    distinct = {fold_label(unwrap_answer(answer)) for answer in answers}
    if len(distinct) <= len(answers) / 2:  # labels, which normalisation must not merge
        return "match" if len(set(map(normalise_answer, distinct))) == len(distinct) else "exact"
    words = statistics.median(len(_WORD.findall(answer)) for answer in set(answers))
    return "f1" if words > _SHORT_ANSWER_WORDS else "match"


def _infer_value_metric(answers: Sequence[str]) -> str | None:
    """Return the metric of answers that are nearly all numbers, formulas or JSON, or else None."""
    enough = _INFERENCE_SHARE * len(answers)
    results = [strip_emphasis(find_marked_answer(answer) or answer) for answer in answers]
    others = [result for result in results if not _is_quantity(result)]
    if len(results) - len(others) >= enough:
        return "math" if any(map(_LATEX.search, others)) else "numeric"
    if sum(find_json(unwrap_answer(answer), whole=True) is not None for answer in answers) >= enough:
        return "set" if _are_label_sets(answers) else "json"
    return None


def _are_label_sets(answers: Sequence[str]) -> bool:
    """Tell whether answers combine a few recurring labels freely, unlike "Paris, France" or coordinates."""
    if any("{" in answer or "\n" in answer for answer in answers):
        return False
    rows = [list(map(fold_label, split_labels(answer))) for answer in answers]
    counts = Counter(label for row in rows for label in row)
    leading = {row[0] for row in rows if row}
    following = {label for row in rows for label in row[1:]}
    return (
        sum(len(row) > 1 for row in rows) >= len(rows) / 20
        and len(counts) * _ROWS_PER_LABEL <= len(rows)
        and len(set(map(len, rows))) > 1
        and bool(leading & following)
        and all(len(set(row)) == len(row) for row in rows)
    )


def extract_number(text: str, *, strict: bool = False) -> Fraction | None:
    """Return the number that `text` marks as final, else one alone on its first line, else its last; or None.

    The marks are those of `find_marked_answer`. With `strict`, a number inside prose does not count, as in GSM8K.
    """
    text = strip_emphasis(text if strict else _DECIMAL_COMMA.sub(r"\1.\2", text))
    marked = find_marked_answer(text)
    if marked is not None:
        return read_number(marked if strict else _CONCLUSION.split(marked)[-1].rpartition("=")[2])
    value = read_lone_number(first_line(text))
    if value is not None or strict:
        return value
    *before, conclusion = _CONCLUSION.split(text)
    value = read_number(first_line(conclusion)) if before else None
    return read_last_number(text) if value is None else value


def _is_quantity(text: str) -> bool:
    """Tell whether `text` is a number, fraction or percentage, rather than a code such as 007."""
    return all(_PLAIN_NUMBER.fullmatch(part) for part in text.removesuffix("%").split("/", 1))


def _extract_expression(text: str) -> str:
    """Return the result that `text` marks as final, else the formula on its first or last line."""
    marked = find_marked_answer(text)
    if marked is not None:
        return marked
    lines = [line.strip() for line in _CONCLUSION.split(text)[-1].split("\n") if line.strip("$\\[] \r")] or [
        text
    ]
    line = lines[-1] if _PROSE.search(lines[0]) or "=" in lines[0] else lines[0]
    formulas = _INLINE_MATH.findall(line) if _PROSE.search(line) else []
    return "".join(formulas[-1]) if formulas else line.removesuffix(".")


def _read_result(text: str) -> str:
    """Return the part of `text` that is marked as its answer, or else all of it."""
    return find_marked_answer(text) or unwrap_answer(text)


def _select_lines(gold: str, reply: str) -> str:
    """Return the part of `reply` to compare: its first line, unless the gold answer has several."""
    return reply if "\n" in gold else first_line(reply)


def _score_exact(gold: str, reply: str) -> float:
    """Return 1 if the texts are equal except for trailing spaces. For a one-line answer, only the first line counts."""
    expected, actual = (
        [line.rstrip() for line in text.split("\n")] for text in (gold, _select_lines(gold, reply))
    )
    return float(expected == actual)


def _score_match(gold: str, reply: str) -> float:
    """Return 1 if the texts are equal without case, emphasis, articles and punctuation, else 0."""
    expected = _read_result(gold)
    score = exact_match(_select_lines(expected, _read_result(reply)), [expected])
    return score or exact_match(unwrap_answer(reply), [gold])  # a box may enclose only a part of the answer


def _score_f1(gold: str, reply: str) -> float:
    """Return the F1 over normalised words. A one-line answer is compared with the first line or marked result."""
    gold = unwrap_answer(gold)
    return max(f1(_select_lines(gold, text), [gold]) for text in {unwrap_answer(reply), _read_result(reply)})


def _score_contains(gold: str, reply: str) -> float:
    """Return 1 if the answer occurs in the reply, with or without its emphasis markup, else 0."""
    return float(_contains(gold, reply) or _contains(gold, strip_emphasis(reply)))


def _contains(gold: str, reply: str) -> bool:
    """Return whether the non-empty `gold` occurs in `reply` as a whole word or number, in the same case.

    A unit may follow a number, as in `5kg`.
    """
    pattern = re.escape(gold)
    if gold[0].isdecimal():
        pattern = rf"(?<!\d[.,])(?<!(?<!\w)[-−.]){pattern}"
    if gold[-1].isdecimal():
        pattern += r"(?![.,]?\d)"  # a unit may follow
    elif re.match(_WORD_CHARACTER, gold[-1]):
        pattern += f"(?!{_WORD_CHARACTER})"
    if re.match(_WORD_CHARACTER, gold[0]):
        pattern = f"(?<!{_WORD_CHARACTER}){pattern}"
    return re.search(pattern, reply) is not None


def _score_numeric(gold: str, reply: str) -> float:
    """Return 1 if the extracted numbers are equal: integers exactly, others within the relative `TOLERANCE`."""
    expected = extract_number(gold)
    actual = extract_number(reply)
    if expected is None or actual is None:
        return 0.0
    if expected.denominator == actual.denominator == 1:
        return float(expected == actual)
    return float(abs(expected - actual) <= TOLERANCE * abs(expected))


def _score_math(gold: str, reply: str) -> float:
    """Return 1 if the extracted expressions are equal as text, as numbers or according to math-verify, else 0."""
    expected, actual = (_extract_expression(strip_emphasis(text)) for text in (gold, reply))
    if expected == actual:
        return 1.0
    numeric = _is_quantity(expected) and (_PLAIN_NUMBER.fullmatch(actual) or _PROSE.search(actual))
    return float((numeric and _score_numeric(expected, actual)) or math_equal(expected, actual))


def _parse_cases(answer: str) -> list[Any]:
    """Return the `[arguments, value]` test cases in a JSON answer; none if malformed or over `MAX_CASES`."""
    try:
        cases = json.loads(answer)
        valid = len(cases) <= MAX_CASES and all(
            isinstance(arguments, list) and is_plain(arguments) for arguments, _ in cases
        )
    except ValueError, TypeError, RecursionError:
        return []
    return list(cases) if valid else []


def _score_python(gold: str, reply: str) -> float:
    """Run the reply's function `f` in the sandbox, and return the share of the test cases in `gold` that it passes."""
    cases = _parse_cases(gold)
    if not cases:
        return 0.0
    code = answer_block(reply) if "```" in reply else reply
    outcomes = run_calls([Call(code, tuple(arguments)) for arguments, _ in cases])
    return statistics.fmean(
        not outcome.error and same_value(outcome.value, value)
        for outcome, (_, value) in zip(outcomes, cases, strict=True)
    )


def _score_json(gold: str, reply: str) -> float:
    """Return the `compare_json` similarity of the first JSON value in each text; 0 if either has none."""
    expected = find_json(unwrap_answer(gold))
    return 0.0 if expected is None else compare_json(expected, find_json(unwrap_answer(reply)))


def _score_tool_calls(gold: str, reply: str) -> float:
    """Return the mean of the scores for function names and arguments; word F1 if neither text makes a call."""
    expected = find_calls(gold)
    actual = find_calls(reply)
    if expected is None or actual is None:
        return 0.0
    if not expected:
        return 0.0 if actual else f1(reply, [gold])
    return statistics.fmean(compare_calls(expected, actual).values())


def _score_set(gold: str, reply: str) -> float:
    """Return the F1 of the two texts' label sets; 1 if both are empty."""
    expected = _read_label_set(gold)
    readings = map(_read_label_set, {reply, _read_result(reply)})
    return max(1.0 if expected == actual else overlap_f1(actual, expected) for actual in readings)


def _read_label_set(text: str) -> set[str]:
    """Return the normalised labels in the first paragraph of `text`, which may be a bulleted list."""
    labels = split_labels(strip_emphasis(unwrap_answer(text).partition("\n\n")[0]))
    return {normalize_text(fold_label(label)) or label for label in labels}


_METRICS: dict[str, Callable[[str, str], float]] = {
    "exact": _score_exact,
    "match": _score_match,
    "numeric": _score_numeric,
    "f1": _score_f1,
    "contains": _score_contains,
    "math": _score_math,
    "python": _score_python,
    "json": _score_json,
    "tool_calls": _score_tool_calls,
    "set": _score_set,
}
METRIC_NAMES = tuple(_METRICS)


def _get_metric(metric: str) -> Callable[[str, str], float]:
    """Return a metric's `(gold, reply) -> score` function. Raises SkillError for an unknown name."""
    if metric not in _METRICS:
        raise SkillError(f"metric {metric!r} does not compare answers; choose one of {', '.join(_METRICS)}")
    return _METRICS[metric]
