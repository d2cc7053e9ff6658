"""The tools on which the model is weak, and which therefore get more dialogues.

A step's forward pass gives the probability of each new dialogue's targets, so the estimate costs no sampling.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np

DISCOUNT = 0.5  # per round
PRIOR = 0.5  # dialogues, which count as failed, so that a new tool starts with a large share
FLOOR = 0.25  # of a mastered tool's weight, relative to that of one that always fails


class Weakness:
    """Tracks the model's failures on the `tools`.

    Attributes
    ----------
    counts : the discounted numbers of expected failures and of dialogues, float32 [2, tools].
    """

    def __init__(self, tools: Sequence[str]) -> None:
        self._columns = {tool: column for column, tool in enumerate(tools)}
        self.counts = np.zeros((2, len(tools)), dtype=np.float32)

    def record_round(self, chances: Iterable[tuple[str, float]]) -> None:
        """Add the tool of each dialogue, with the probability that the model gets it right."""
        self.counts = self.counts * np.float32(DISCOUNT)
        for tool, chance in chances:
            if tool in self._columns:
                self.counts[:, self._columns[tool]] += (1 - chance, 1)

    def weigh_tool(self, tool: str) -> float:
        """Return a tool's relative share of the dialogues."""
        failures, dialogues = self.counts[:, self._columns[tool]] + PRIOR
        return FLOOR + (1 - FLOOR) * float(failures / dialogues)
