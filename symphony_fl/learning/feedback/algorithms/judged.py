"""RLHF: fit a reward model to preference pairs, then train the agent on its rewards for fresh answers.

These are the "REINFORCE-style" methods of eq. 7: GRPO, RLOO (`group_relative.py`) and PPO (`ppo.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Protocol

from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Preference, Ranking
from symphony_fl.learning.feedback.conversions import comparisons


class OnlineAlgorithm(Protocol):
    """An on-policy algorithm that learns from a reward model's scores."""

    def learn(self, student: Student, judge: RewardModel, prompts: Sequence[str]) -> None:
        """Train for one round on fresh answers to these prompts, scored by ``judge``."""
        ...


class Judged:
    """An online algorithm combined with a reward model that is trained on preference pairs.

    Parameters
    ----------
    steps, rate : the reward model's optimizer steps per round, and its learning rate.
    """

    kinds: ClassVar[tuple[str, ...]] = ("preference", "ranking")

    def __init__(self, algorithm: OnlineAlgorithm, judge: RewardModel, steps: int, rate: float) -> None:
        self.algorithm = algorithm
        self.judge = judge
        self.steps = steps
        self.rate = rate

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Update the reward model on the records' pairs, then the policy on their prompts."""
        pairs = [pair for content in contents for pair in comparisons(content)]
        rows = student.encoded(
            [(p.prompt, p.chosen) for p in pairs] + [(p.prompt, p.rejected) for p in pairs]
        )
        self.judge.train(rows, student.batches(len(pairs), self.steps), self.rate)
        prompts = [content.prompt for content in contents if isinstance(content, Preference | Ranking)]
        self.algorithm.learn(student, self.judge, prompts)
