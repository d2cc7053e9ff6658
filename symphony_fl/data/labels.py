"""Class labels: spelling variants, probable typos, and several labels in one answer."""

from __future__ import annotations

import difflib
import json
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Sequence

from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.values import parse_nested

NO_LABELS = "none"
"""The answer of a row to which no label applies."""

_WORD_BREAK = re.compile(r"[\s_]+|(?<=[^\W\d_])-(?=[^\W\d_])")
_SEPARATOR = re.compile(r"[,;|\n，、；]")
_TYPO_SIMILARITY = 0.8
_MIN_RESPELLED = 4  # letters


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


def is_respelling(label: str, other: str) -> bool:
    """Return whether two labels differ only in their word breaks, and in one missing or misplaced letter."""
    shorter, longer = sorted((fold_label(one).replace(" ", "") for one in (label, other)), key=len)
    if shorter == longer:
        return True
    extra = Counter(longer) - Counter(shorter)
    if (
        len(shorter) < _MIN_RESPELLED
        or Counter(shorter) - Counter(longer)
        or not all(map(str.isalpha, extra))
    ):
        return False
    matched = sum(
        block.size for block in difflib.SequenceMatcher(None, shorter, longer).get_matching_blocks()
    )
    return matched >= len(longer) - 1 and re.findall(r"\d", shorter) == re.findall(r"\d", longer)


def find_respellings(labels: Iterable[str], known: Iterable[str] = ()) -> dict[str, str]:
    """Return each label that resembles a `known` or an earlier one, with that one."""
    earlier = list(known)
    respellings = {}
    for label in labels:
        if original := next((other for other in earlier if is_respelling(label, other)), None):
            respellings[label] = original
        else:
            earlier.append(label)
    return respellings


class LabelMap:
    """Renames answers by `FROM=TO` pairs, in any spelling of FROM. Raises DataError for a malformed pair.

    Attributes
    ----------
    unused : the pairs that no answer has matched so far, by their folded FROM
    """

    def __init__(self, pairs: Iterable[str] = ()) -> None:
        self._targets: dict[str, str] = {}
        self.unused: dict[str, str] = {}
        for pair in pairs:
            source, _, target = map(str.strip, pair.partition("="))
            key = fold_label(source)
            if not (source and target) or key in self._targets:
                raise DataError(f"label mapping {pair!r:.80}: must be FROM=TO, with each FROM once")
            self._targets[key] = target
            self.unused[key] = pair

    def __bool__(self) -> bool:
        return bool(self._targets)

    def rename(self, label: str) -> str:
        """Return the label that an answer is read as."""
        key = fold_label(label)
        self.unused.pop(key, None)
        return self._targets.get(key, label)

    def rename_several(self, answer: str) -> str:
        """Rename each label of an answer that lists several."""
        return join_labels(list(dict.fromkeys(map(self.rename, split_labels(answer)))))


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
