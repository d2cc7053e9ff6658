"""Class labels: spelling variants, probable typos, and several labels in one answer."""

from __future__ import annotations

import ast
import difflib
import json
import re
import unicodedata
from collections.abc import Iterable, Sequence

from symphony_fl.data.errors import RowError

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
    """Return the label of which `label` is probably a typo. Labels with different digits are never confused."""
    digits = re.findall(r"\d", label)
    candidates = {fold_label(other): other for other in labels if re.findall(r"\d", other) == digits}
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
        if (items := _parse_list(text)) is not None:
            return items
        text = text[1:-1]
    if fold_label(text) == NO_LABELS:
        return []
    return [label for part in _SEPARATOR.split(text) if (label := part.strip())]


def _parse_list(text: str) -> list[str] | None:
    for parse in (json.loads, ast.literal_eval):
        try:
            items = parse(
                text.replace("' '", "', '") if parse is ast.literal_eval else text
            )  # NumPy omits commas
        except (ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
            continue
        return [str(item) for item in items]
    return None
