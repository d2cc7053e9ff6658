"""Self-play fine-tuning (SPIN): prefer an expert's answers to the agent's own from before this round.

Chen et al., "Self-Play Fine-Tuning Converts Weak Language Models to Strong Language Models", arXiv 2401.01335, eq. 4.7:
DPO's loss where the chosen completion is the demonstration, the rejected one a sample of the previous iterate, and the
reference that iterate, too. An iteration is a round. Nothing is left to learn once the samples are as the
demonstrations.

The paper's section 5.5 calls SPIN "Structured Preference Inference" and cites arXiv 2312.12009, which is about the next
question to ask a person.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from symphony_fl.learning.feedback.algorithms.dpo import DPO
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Preference
from symphony_fl.learning.feedback.conversions import ideals


@dataclass(frozen=True)
class SPIN:
    """DPO with demonstrations as chosen and the agent's own answers as rejected completions."""

    beta: float
    kinds: ClassVar[tuple[str, ...]] = ("demonstration",)

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on the demonstrations that the agent does not reproduce yet."""
        demos = ideals(contents)
        _, sampled = student.sample([demo.prompt for demo in demos], 1, 0)
        pairs = [
            Preference(demo.prompt, demo.completion, answer)
            for demo, answer in zip(demos, sampled.texts, strict=True)
            if answer.strip() != demo.completion.strip()
        ]
        if pairs:
            DPO(self.beta).prefer(student, pairs, student.policy.get())
