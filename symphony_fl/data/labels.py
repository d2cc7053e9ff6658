"""Class labels: spelling variants, probable typos, and several labels in one answer."""

from __future__ import annotations

import difflib
import json
import re
import unicodedata
from collections.abc import Iterable, Sequence

from symphony_fl.data.errors import RowError
from symphony_fl.data.values import parse_nested

NO_LABELS = "none"
"""The answer of a row to which no label applies."""

_WORD_BREAK = re.compile(r"[\s_]+|(?<=[^\W\d_])-(?=[^\W\d_])")
_SEPARATOR = re.compile(r"[,;|\n，、；]")
_TYPO_SIMILARITY = 0.8


def fold_label(label: str) -> str:
    """Return the key that a label shares with its variants in case, spacing and a final full stop."""
    text = unicodedata.normalize("NFKC", label).casefold()
    return _WORD_BREAK.sub(" ", text).strip().rstrip(". ") or text


def find_intended_label(label: str, labels: Iterable[str]) -> str | None:
    """Return the label of which `label` is probably a typo. Other digits or a prefix make a new label."""
    digits = re.findall(r"\d", label)
    candidates = {
        fold_label(other): other
        for other in labels
        if re.findall(r"\d", other) == digits and abs(len(other) - len(label)) <= 1
    }
    matches = difflib.get_close_matches(fold_label(label), candidates, 1, _TYPO_SIMILARITY)
    return candidates[matches[0]] if matches else None


def join_labels(labels: Sequence[str]) -> str:
    """Return several labels as one answer that `split_labels` reads back. Raises `RowError` if one repeats."""
    if len(set(labels)) < len(labels):
        raise RowError(
            "the list of labels repeats a value; list each label once, by name and not as 0/1 flags"
        )
    text = ", ".join(labels) or NO_LABELS
    return text if split_labels(text) == list(labels) else json.dumps(labels, ensure_ascii=False)


def split_labels(text: str) -> list[str]:
    """Return the labels in a JSON or Python list, or between commas, semicolons, pipes and line breaks."""
    text = text.strip()
    if text.startswith("[") and text.endswith("]"):
        if (items := parse_nested(text)) is not None:
            return list(map(str, items))
        text = text[1:-1]
    if fold_label(text) == NO_LABELS:
        return []
    return [label for part in _SEPARATOR.split(text) if (label := part.strip())]
