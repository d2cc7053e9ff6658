"""Supervised fine-tuning on ideal answers: the "supervised targets" of eq. 7."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content
from symphony_fl.learning.feedback.conversions import ideals


@dataclass(frozen=True)
class SFT:
    """Supervised fine-tuning with the mean per-token cross-entropy of demonstrations."""

    kinds: ClassVar[tuple[str, ...]] = ("demonstration",)

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on the demonstrations."""
        rows = student.encoded([(demo.prompt, demo.completion) for demo in ideals(contents)])
        for batch in student.batches(len(rows)):
            batch_rows = rows[batch]
            student.step(-student.logprobs(batch_rows).sum() / batch_rows.completion_mask.sum())
