"""`tree`: the shared state of `epidemic`, advanced by one sum per round instead of N updates.

Agents select the same coordinates, so relays can add their children's updates without the sum growing denser
(`aggregation/`). Unlike in gTop-k (Shi et al. 2019) or RelaySum (Vogels et al. 2021), relays keep no state. A result
lists its contributors, and an agent that is not listed returns its update to its residual.

The rounding of sums is not fed back, since only the relay would know it. The outer step makes up for the shrinkage.
"""

from __future__ import annotations

import numpy as np

from symphony_fl.exchange.fixed_point import to_grid
from symphony_fl.exchange.flat import Indices, Vector
from symphony_fl.exchange.rules.epidemic import Epidemic


class TreeSum(Epidemic):
    """Merge results, whose values the caller has multiplied by their number of contributors."""

    forwards = False

    def add_to_residual(self, indices: Indices, values: Vector) -> None:
        """Add values at `indices` to the error-feedback residual, so that later rounds send them."""
        self._feedback.residual[indices] += to_grid(values)

    def _add_own_update(self, round: int, indices: np.ndarray, units: np.ndarray) -> None:
        """Do nothing, because the agent's own update counts only as part of a result."""
