"""The state of a record that a tool's description requires, as in "Cancel a pending order".

A tool may accept a record in any state. A model that trains on such calls learns to ignore the state.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable

from symphony_fl.sources.tools.results import LABELS, MAX_CHARACTERS, Field, is_id, list_fields, parse_records
from symphony_fl.sources.tools.words import split_name

MAX_PHRASES = 32  # per record
_REQUIREMENT = r"\b(?:an?|with|is|are) (?:\w+ (?:\w+ )?or )*"  # the words before a required state
_NO_REQUIREMENT = re.compile(r"\b(whether|unless|except|(check|see|tell) if)\b")
_SEPARATOR = re.compile(r"[,;:|()]")


def read_states(result: str, key: str) -> dict[Field, set[str]]:
    """Return the phrases that a result states about each record with an id under `key`, in lower case."""
    texts: dict[Field, list[str]] = {}
    if parse_records(result):
        fields = list_fields(result)
        by_label = defaultdict(list)
        for one in fields:
            if one.key not in LABELS and not is_id(one.key):
                by_label[one.label].append(str(one.value))
        texts = {one: by_label[one.label] for one in fields if one.key == key}
    else:
        for line in result[:MAX_CHARACTERS].splitlines():
            texts |= {one: _SEPARATOR.split(line) for one in list_fields(line) if one.key == key}
    return {record: _select_phrases(own[:MAX_PHRASES]) for record, own in texts.items()}


def _select_phrases(texts: Iterable[str]) -> set[str]:
    """Return the words of those texts that hold no number."""
    phrases = map(split_name, texts)
    return {" ".join(words) for words in phrases if words and all(map(str.isalpha, words))}


def select_required(description: str, states: Iterable[str]) -> frozenset[str]:
    """Return those of the states of which the description requires one."""
    text = " ".join(split_name(description))
    if _NO_REQUIREMENT.search(text):
        return frozenset()
    return frozenset(state for state in states if re.search(rf"{_REQUIREMENT}{re.escape(state)}\b", text))
