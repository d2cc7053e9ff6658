"""The class labels of a dataset, with their counts, spellings and probable typos."""

from __future__ import annotations

import json
import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

from symphony_fl.config.rows import MAX_LABELS
from symphony_fl.data.labels import find_intended_label, find_respellings, fold_label

ROWS_PER_LABEL = 4  # on average, at least, unless every label recurs
MAX_LABEL_LENGTH = 64
RARITY = 10  # a rare label has this many times fewer rows than the average
MAX_TYPO_ROWS = 2
_LISTED = 10


@dataclass(frozen=True)
class LabelCounts:
    """Labels in their most frequent spelling.

    Attributes
    ----------
    rows : the number of rows of each label, the most frequent first.
    spellings : the label of each other spelling.
    typos : the intended label of each rare answer that closely resembles a frequent one.
    """

    rows: dict[str, int] = field(default_factory=dict)
    spellings: dict[str, str] = field(default_factory=dict)
    typos: dict[str, str] = field(default_factory=dict)

    def describe(self) -> list[str]:
        """Return lines for the plan: counts, merged spellings, and warnings about rare labels."""
        counts = [f"{label!r} {count:,}" for label, count in self.rows.items()]
        if len(counts) > _LISTED:
            counts[_LISTED - 3 : -3] = ["..."]
        lines = [f"{'labels':<10} {len(self.rows)}: {', '.join(counts)}"]
        if self.spellings:
            merged = (f"{spelling!r} as {label!r}" for spelling, label in self.spellings.items())
            lines.append(f"{'merged':<10} {_join(merged)}")
        if self.typos:
            typos = (f"{typo!r} for {label!r}" for typo, label in self.typos.items())
            lines.append(f"warning: probable typos are not labels: {_join(typos)}")
        if similar := find_respellings(self.rows):
            pairs = json.dumps([f"{label}={other}" for label, other in similar.items()], ensure_ascii=False)
            fix = shlex.quote(f"tasks.rows.label_map={pairs}")
            lines.append(f"warning: similar labels are separate classes; to merge them, add {fix}")
        average = sum(self.rows.values()) / len(self.rows)
        if rare := [f"{label!r} {count:,}" for label, count in self.rows.items() if count * RARITY < average]:
            lines.append(
                f"warning: rare labels may not be learned; add rows or merge them: {_join(rare[::-1])}"
            )
        return lines


def can_be_label(answer: str) -> bool:
    """Return whether an answer is one short, printable line."""
    return len(answer) <= MAX_LABEL_LENGTH and answer.replace("\xa0", " ").isprintable()


def count_labels(answers: Iterable[str]) -> LabelCounts:
    """Count the answers as class labels, merging spelling variants and setting probable typos aside.

    The result is empty unless they are few, short and recurring.
    """
    groups: dict[str, Counter[str]] = defaultdict(Counter)
    for answer, count in Counter(answers).items():
        groups[fold_label(answer)][answer] = count
        if len(groups) > 2 * MAX_LABELS or not can_be_label(answer):
            return LabelCounts()
    variants = {group.most_common(1)[0][0]: group for group in groups.values()}
    rows = dict(Counter({label: group.total() for label, group in variants.items()}).most_common())
    typos = {}
    for label in (label for label, count in rows.items() if count <= MAX_TYPO_ROWS):
        frequent = (other for other, count in rows.items() if count >= RARITY * rows[label])
        if intended := find_intended_label(label, frequent):
            typos[label] = intended
    rows = {label: count for label, count in rows.items() if label not in typos}
    if not 2 <= len(rows) <= MAX_LABELS or (
        sum(rows.values()) < ROWS_PER_LABEL * len(rows) and min(rows.values()) < 2
    ):
        return LabelCounts()
    spellings = {other: label for label in rows for other in variants[label] if other != label}
    return LabelCounts(rows, spellings, typos)


def _join(items: Iterable[str]) -> str:
    """Join the first `_LISTED` items with commas, followed by a count of the rest."""
    texts = list(items)
    return ", ".join(texts[:_LISTED]) + (
        f" and {len(texts) - _LISTED:,} more" if len(texts) > _LISTED else ""
    )
