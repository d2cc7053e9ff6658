"""Statistics of a round's proposals."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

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
            effective, skills = _perplexity(self.written) / valid, _perplexity(self.skills)
            metrics |= {
                "proposals/distinct": float(len(self.written)),
                "proposals/duplicate": 1 - len(self.written) / valid,
                "proposals/difficulty": sum(self.levels) / valid,
                "proposals/effective": effective,
                "proposals/skills": skills,
                "proposals/collapsed": float(min(effective, skills / self.of) < WIDE),
            }
        return metrics


def _perplexity(counts: Counter[str]) -> float:
    """Return exp(entropy) of the counts' distribution: the effective number of distinct items."""
    total = sum(counts.values())
    return math.exp(-sum(n / total * math.log(n / total) for n in counts.values()))
