"""Limits on the magnitude of an update, independent of its sender's claims.

A signature proves an update's origin, not its honesty. The bound depends only on the recipe, not on the receiver's
training, so all agents reject the same updates and keep one shared state. Senders clip to the bound, and error
feedback carries the excess to the next round.
"""

from __future__ import annotations

import math

import numpy as np

from symphony_fl.build.components import largest_step, recipe_density
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.messages.session import Update
from symphony_fl.exchange.rules.rule import Offer
from symphony_fl.refusals import TooLarge

OWED = 8
"""The rounds of training that one update may carry, since error feedback delays unsent changes."""
ROUNDING = 0.01
"""An upper bound on a codec's error, relative to the largest value."""


class Bounds:
    """Per-coordinate limits on a run's updates.

    Parameters
    ----------
    recipe : the run's recipe.
    initial : the initial adapter, float32 [P].
    kind : the payload type, a key of `header.KINDS`.
    """

    def __init__(self, recipe: Recipe, initial: np.ndarray, kind: str) -> None:
        self.initial = initial
        self.values = kind == "values"
        self.step = largest_step(recipe)
        # A shared mask visits each parameter once in 1 / density rounds.
        self.owed = OWED
        if recipe.aggregates:
            self.owed = min(OWED, math.ceil(1 / recipe_density(recipe, initial.size).at(0)))
        self.bootstrap: float = getattr(recipe.selfplay, "bootstrap_change", 0.0)

    def largest(self, round: int) -> float:
        """Return the limit on a coordinate's absolute change in an update of `round`.

        It is the bootstrap's change plus that of at most `OWED` rounds. If updates hold values instead of differences,
        the change is from the initial adapter, over max(`OWED`, `round`) rounds.
        """
        return self.bootstrap + self.step * (max(OWED, round) if self.values else self.owed)

    def kept(self, offer: Offer, round: int) -> Offer:
        """Return the outgoing update with each coordinate's change clipped to `largest(round)`."""
        limit = np.float32(self.largest(round))
        baseline = self.initial if self.values else np.float32(0.0)
        change = offer.values - baseline
        if np.abs(change).max(initial=0.0) <= limit:
            return offer
        return Offer(baseline + np.clip(change, -limit, limit), offer.score)

    def check(self, update: Update) -> None:
        """Raise TooLarge if a coordinate's change is not finite or exceeds `largest`, allowing for codec error."""
        baseline = self.initial[update.indices] if self.values else np.float32(0.0)
        max_change = float(np.abs(update.values - baseline).max(initial=0.0))
        limit = self.largest(update.round)
        limit += ROUNDING * (limit + float(np.abs(baseline).max(initial=0.0)))
        if not max_change <= limit:
            raise TooLarge(
                f"a parameter changed by {max_change:.3g}; the limit is {limit:.3g} in round {update.round}"
            )
