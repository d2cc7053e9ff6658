"""A verifier trained on the agent's own correct and incorrect answers to the same task.

Hosseini et al., "V-STaR: Training Verifiers for Self-Taught Reasoners", arXiv 2402.06457. DPO prefers correct
answers to incorrect ones, with the agent that sampled them as reference. An answer's score is its probability
under the verifier, which can then pick the best of several answers even when no program can check them.

The verifier is the base model with a second adapter of the same layout, which is never sent.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

from symphony_fl.learning.feedback.algorithms.dpo import DPO
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.judges.verdicts import Comparison, Pair, Score
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import Task, get_skill

_LEAST = 1e-9  # lower bound of a sum of probabilities used as a divisor


class Verifier:
    """Scores and compares answers. Every method restores the agent's adapter in the policy.

    Parameters
    ----------
    gradient : provides the agent's policy and the sampling and training settings.
    adapter : the agent's adapter, which samples the training answers, float32 [P].
    samples : answers per task.
    beta : strength of DPO's regularization towards the agent's policy.
    """

    def __init__(
        self, gradient: PolicyGradient, adapter: np.ndarray, *, samples: int = 8, beta: float = 0.1
    ) -> None:
        self.policy = gradient.policy
        self.settings = gradient.settings
        self.adapter = self.reference = adapter
        self.samples = samples
        self.beta = beta

    def train(self, tasks: Sequence[Task], steps: int, batch: int, seed: int) -> int:
        """Train with DPO on the best and worst sampled answer of each task whose rewards differ.

        Take ``steps`` steps of ``batch`` pairs, or none without pairs. Return the number of pairs.
        """
        with self.policy.holding(self.reference):
            gradient = PolicyGradient(self.policy, self.settings)
            student = Student(gradient, self.reference, steps, batch, seed, Meter())
            pairs = self._sample_pairs(student, tasks)
            if pairs:
                self.policy.set(self.adapter)  # resume from earlier training
                DPO(self.beta).prefer(student, pairs, self.reference)
                self.adapter = self.policy.get()
        return len(pairs)

    def score(self, prompt: str, answers: Sequence[str]) -> list[Score]:
        """Score each answer by the geometric mean of its token probabilities."""
        return [
            Score(probability, probability, tokens)
            for probability, tokens in self._score_texts([(prompt, answer) for answer in answers])
        ]

    def compare(self, pairs: Sequence[Pair]) -> list[Comparison]:
        """Prefer the more probable answer of each pair. Scoring each separately avoids position bias."""
        texts = [(pair.prompt, text) for pair in pairs for text in (pair.a, pair.b)]
        scores = self._score_texts(texts)
        comparisons = []
        for (a, tokens_a), (b, tokens_b) in zip(scores[::2], scores[1::2], strict=True):
            confidence = max(a, b) / max(a + b, _LEAST)
            tokens = tokens_a + tokens_b
            if a == b:
                comparisons.append(Comparison("tie", confidence, tokens))
            else:
                comparisons.append(Comparison("A" if a > b else "B", confidence, tokens))
        return comparisons

    def _sample_pairs(self, student: Student, tasks: Sequence[Task]) -> list[Preference]:
        """Pair the first best and the first worst sampled answer of each task whose rewards differ."""
        if not tasks:
            return []
        _, rollout = student.sample([task.prompt for task in tasks], self.samples, 0)
        pairs = []
        for index, task in enumerate(tasks):
            answers = rollout.texts[index * self.samples : (index + 1) * self.samples]
            rewards = [get_skill(task.skill).verify(task, text) for text in answers]
            if min(rewards) < max(rewards):
                best = int(np.argmax(rewards))
                worst = int(np.argmin(rewards))
                pairs.append(Preference(task.prompt, answers[best], answers[worst]))
        return pairs

    def _score_texts(self, texts: Sequence[tuple[str, str]]) -> list[tuple[float, int]]:
        """Return the geometric mean token probability and the token count of each (prompt, completion)."""
        if not texts:
            return []
        student = Student(PolicyGradient(self.policy, self.settings), self.adapter, 0, 0, 0, Meter())
        rows = student.encoded(texts)
        counts = rows.completion_mask.sum(dim=1).tolist()
        sums = student.logprobs_by(self.adapter, rows).tolist()
        return [(math.exp(total / count), count) for total, count in zip(sums, counts, strict=True)]
