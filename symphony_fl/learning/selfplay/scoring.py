"""The statistics and scoring of proposals, which all proposers share."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence

import torch

from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.skills import Task

WIDE = 0.6
"""The proposer counts as collapsed below this share of its possible diversity, measured as perplexity."""


class ProposalStats:
    """The diversity of a round's proposals, for a proposer with ``skills`` skills.

    `proposals/effective` is the perplexity of the n proposed tasks divided by n: 1 if all differ, and 1/n if
    all are equal. `proposals/skills` is the perplexity of their skills. `proposals/collapsed` is 1 if the
    proposer covers less than `WIDE` of the agent's skills or of distinct tasks, and otherwise 0.
    """

    def __init__(self, skills: int) -> None:
        self.of = skills
        self.written: Counter[str] = Counter()
        self.skills: Counter[str] = Counter()
        self.levels: list[int] = []
        self.all = 0

    def proposed(self, written: Sequence[Task | None]) -> None:
        """Record a step's proposals, with None for invalid ones."""
        self.all += len(written)
        for task in written:
            if task is not None:
                self.written[task.prompt] += 1
                self.skills[task.skill] += 1
                self.levels.append(task.difficulty)

    def figures(self) -> dict[str, float]:
        """Return the recorded proposals' validity, diversity and mean difficulty under "proposals/"; empty if none."""
        valid = sum(self.written.values())
        if not self.all:
            return {}
        metrics = {"proposals/valid": valid / self.all}
        if valid:
            effective = _perplexity(self.written) / valid
            skills = _perplexity(self.skills)
            metrics |= {
                "proposals/distinct": float(len(self.written)),
                "proposals/duplicate": 1 - len(self.written) / valid,
                "proposals/difficulty": sum(self.levels) / valid,
                "proposals/effective": effective,
                "proposals/skills": skills,
                "proposals/collapsed": float(min(effective, skills / self.of) < WIDE),
            }
        return metrics


def record_proposals(meter: Meter, seeds: Sequence[Task], written: Sequence[Task | None]) -> None:
    """Add the `ProposalStats` of a round's proposals, which derive from the tasks `seeds`, to the metrics."""
    stats = ProposalStats(len({seed.skill for seed in seeds}))
    stats.proposed(written)
    meter.metrics |= stats.figures()


class ProposalScoring:
    """The scoring of a proposer that is trained together with the solver."""

    group: int  # proposals per request
    weight: float  # of the proposer's loss
    anchor: Anchor | None  # its KL term
    shared: Mapping[str, float]  # the shared reward by skill
    shared_weight: float  # of the shared reward in a success rate

    def mix_rate(self, task: Task, rate: float) -> float:
        """Move the solver's success rate towards the network's reward in the skill (section 5.2 (4)).

        It enters here because learnability is nonlinear; a term added to a whole group's rewards would cancel.
        """
        return rate + self.shared_weight * (self.shared.get(task.skill, rate) - rate)

    def score_rollouts(
        self, policy: bytes, rollouts: Sequence[Rollout], advantages: torch.Tensor
    ) -> list[Scored]:
        """Return the rollouts of the adapter with digest `policy`, with their advantages; none if `weight` is 0."""
        parts = torch.split(advantages.flatten(), [len(rollout.texts) for rollout in rollouts])
        return [
            Scored(
                rollout, policy, part, self.group, self.weight * len(part) / advantages.numel(), self.anchor
            )
            for rollout, part in zip(rollouts, parts, strict=True)
            if self.weight
        ]


def _perplexity(counts: Counter[str]) -> float:
    """Return exp(entropy) of the counts' distribution: the effective number of distinct items."""
    total = sum(counts.values())
    return math.exp(-sum(n / total * math.log(n / total) for n in counts.values()))
