"""The faults of a written turn that a program can find: a value is missing, or another has been added."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date

from symphony_fl.sources.tools.cues import Cue, Wording
from symphony_fl.sources.tools.values import list_properties
from symphony_fl.sources.tools.words import spell_name, split_name
from symphony_fl.tools.dates import find_dates, find_numbers, find_times
from symphony_fl.tools.evidence import NUMBER, list_words

_ANY_DAY = date(2001, 1, 1)
_CODE = re.compile(r"[=_{}<>\[\]|\"]")
_PROPER_NAME = re.compile(r"(?<=[\w,] )[A-Z][a-z]+")  # within a sentence


def find_fault(wording: Wording, cue: Cue, others: Iterable[str]) -> str:
    """Return why a turn does not state exactly its cue's values; empty if it does. `others` are possible texts."""
    text, question = wording
    if not list_words(text) or not (text + question).isprintable() or (cue.is_answer and not question):
        return "unfinished"
    if any(_remove_phrase(question, one.words)[1] for one in cue.facts if not one.choices):
        return "copied"
    rest = text
    numbers = []
    for fact in sorted(cue.facts, key=lambda fact: -len(fact.words)):
        rest, count = _remove_phrase(rest, spell_name(fact.words) if fact.choices else fact.words)
        if not count and NUMBER.fullmatch(fact.words):
            numbers.append(float(fact.words))
        elif not (count or fact.choices):
            return "missing_value"
    schemas = list_properties(cue.tool["parameters"])
    choices = [spell_name(str(one)) for schema in schemas.values() for one in schema.get("enum", ())]
    if _CODE.search(rest):
        return "copied"
    stated = sorted(number for _, number in find_numbers(rest))
    if stated != sorted(numbers):
        return "extra_value" if len(stated) > len(numbers) else "missing_value"
    own = set(split_name(f"{cue.tool['name']} {cue.tool['description']} {' '.join(schemas)}"))
    is_added = (
        any(_remove_phrase(rest, one)[1] for one in choices if one)
        or any(_remove_phrase(rest, one)[1] for one in others if not own.issuperset(list_words(one)))
        or not own.issuperset(map(str.casefold, _PROPER_NAME.findall(rest)))
        or re.search(r"\d", rest)
        or find_dates(rest, _ANY_DAY)
        or find_times(rest)
    )
    if is_added:
        return "extra_value"
    return "" if cue.is_answer or list_words(rest) else "ambiguous"


def _remove_phrase(text: str, phrase: str) -> tuple[str, int]:
    """Return a text with a gap in place of a phrase's first occurrence, and 1 if it has one."""
    pattern = rf"(?i)[\"']?(?<![^\W_]){re.escape(phrase)}(?![^\W_]|[.,:]\d)[\"']?"
    return re.subn(pattern, ",", text, count=1)
