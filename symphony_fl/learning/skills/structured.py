"""Partial credit for JSON values and tool calls.

Equal values score 1, whatever their key order and white space. An object scores the mean over the fields of both
sides, so a missing field and an invented one cost the same. Lists are aligned in order. Scalars must be equal in type
and value, where 1 equals 1.0.
"""

from __future__ import annotations

import json
import re
import unicodedata
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.tool_calls import CALL_START, read_calls

MAX_DEPTH = 32
MAX_ITEMS = 1000  # of a list; alignment takes quadratic time

_OPENING = re.compile(r'\{|\[(?=\s*(?:[-\d"\[\]{]|true|false|null))')
_DECODER = json.JSONDecoder(parse_constant=int)  # `int` rejects NaN and Infinity


def find_json(text: str, *, whole: bool = False) -> Any:
    """Return the first JSON object or list in `text`, or None if it is malformed or too large.

    Prose and code fences around it are ignored. With `whole`, only a code fence is.
    """
    opening = _OPENING.search(text)
    if opening is None:
        return None
    try:
        value, end = _DECODER.raw_decode(text, opening.start())
    except ValueError, RecursionError:
        return None
    if whole and (text[: opening.start()] + text[end:]).strip("` \r\n\t").lower() not in ("", "json"):
        return None
    return value if _is_bounded(value, MAX_DEPTH) else None


def compare_json(gold: Any, value: Any) -> float:
    """Return the similarity of two parsed JSON values, in [0, 1].

    Objects score the mean over the fields of both, lists their best alignment in order, and scalars 1 if equal.
    """
    if isinstance(gold, dict) and isinstance(value, dict):
        # A field that is rightly null earns nothing: in a wide schema, an all-null reply would score nearly 1.
        keys = [key for key in gold if gold[key] is not None or value.get(key) is not None]
        count = len(keys) + len(value.keys() - gold.keys())
        return sum(compare_json(gold[key], value.get(key)) for key in keys) / count if count else 1.0
    if isinstance(gold, list) and isinstance(value, list):
        return _align(gold, value) / max(len(gold), len(value)) if gold or value else 1.0
    if isinstance(gold, str) and isinstance(value, str):
        return float(
            unicodedata.normalize("NFC", gold.strip()) == unicodedata.normalize("NFC", value.strip())
        )
    return float(gold == value and isinstance(gold, bool) == isinstance(value, bool))


def compare_fields(gold: Any, value: Any) -> dict[str, float]:
    """Return the score of each top-level field of `gold`; none unless it is an object."""
    if not isinstance(gold, dict):
        return {}
    if not isinstance(value, dict):
        return dict.fromkeys(gold, 0.0)
    return {key: compare_json(item, value.get(key)) for key, item in gold.items()}


def find_calls(text: str) -> list[dict[str, Any]] | None:
    """Return the tool calls between ``<tool_call>`` tags or in bare JSON, as `name` and `arguments`.

    The list is empty for a reply without calls. None means that a tagged call is malformed.
    """
    _, *tagged = text.split(CALL_START)
    try:
        values = list(map(find_json, tagged)) or [find_json(text, whole=True)]
        calls = [call for value in values for call in read_calls(value)]
    except RowError:
        return None if tagged else []
    return calls if _is_bounded(calls, MAX_DEPTH) and (calls or not tagged) else None


def compare_calls(gold: list[dict[str, Any]], calls: list[dict[str, Any]]) -> dict[str, float]:
    """Return scores in [0, 1] for `name` and `arguments`, averaged over the longer list of calls.

    Calls pair up in any order, but only with the same function. At least one list must be non-empty.
    """
    from scipy.optimize import linear_sum_assignment

    names = arguments = 0.0
    for name in dict.fromkeys(call["name"] for call in gold):
        expected, actual = (
            [one["arguments"] for one in side if one["name"] == name] for side in (gold, calls)
        )
        if actual:
            scores = [[compare_json(left, right) for right in actual] for left in expected]
            pairs = list(zip(*linear_sum_assignment(scores, maximize=True), strict=True))
            names += len(pairs)
            arguments += sum(scores[row][column] for row, column in pairs)
    count = max(len(gold), len(calls))
    return {"name": names / count, "arguments": arguments / count}


def _align(gold: list[Any], items: list[Any]) -> float:
    """Return the highest total score of pairs that keep the order of both lists."""
    best = [0.0] * (len(items) + 1)
    for expected in gold:
        previous = best
        best = [0.0]
        for index, item in enumerate(items):
            best.append(max(best[-1], previous[index + 1], previous[index] + compare_json(expected, item)))
    return best[-1]


def _is_bounded(value: Any, depth: int) -> bool:
    """Return whether a JSON value has at most `depth` levels of nesting and `MAX_ITEMS` items per list."""
    if isinstance(value, dict):
        return depth > 0 and all(_is_bounded(item, depth - 1) for item in value.values())
    if isinstance(value, list):
        return depth > 0 and len(value) <= MAX_ITEMS and all(_is_bounded(item, depth - 1) for item in value)
    return True
