"""How large an update can be, whatever its sender says.

A signature says who sent an update, not that it is honest. The bound follows from the recipe alone and not from what
the receiver trained, so all agents refuse the same updates and go on sharing one state. Senders keep to it: error
feedback keeps what is above it for the next round.
"""

from __future__ import annotations

import math

import numpy as np

from symphony_fl.build.components import largest_step, recipe_density
from symphony_fl.config.learning import SelfPlayOptions
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.messages.session import Update
from symphony_fl.exchange.rules.rule import Offer
from symphony_fl.refusals import TooLarge

OWED = 8
"""Rounds of training of which a change may tell at once: what was not sent before travels later."""
ROUNDING = 0.01
"""Codecs change a value by less than this share of the largest one."""


class Bounds:
    """Of the entries of a run's updates.

    Parameters
    ----------
    recipe : of the run.
    initial : the adapter all agents begin with, float32 [P].
    kind : what travels, a key of `header.KINDS`.
    """

    def __init__(self, recipe: Recipe, initial: np.ndarray, kind: str) -> None:
        self.initial = initial
        self.values = kind == "values"
        self.step = largest_step(recipe)
        # A shared mask visits each parameter once in 1 / density rounds.
        self.owed = OWED
        if recipe.aggregates:
            self.owed = min(OWED, math.ceil(1 / recipe_density(recipe, initial.size).at(0)))
        play = recipe.selfplay
        self.bootstrap = (
            play.bootstrap * play.bootstrap_rate
            if isinstance(play, SelfPlayOptions) and play.bootstrap_round
            else 0.0
        )

    def largest(self, round: int) -> float:
        """How far an entry of an update of this round may be from where it would be without training."""
        return self.bootstrap + self.step * (max(OWED, round) if self.values else self.owed)

    def kept(self, offer: Offer, round: int) -> Offer:
        """The offer itself, or with the entries beyond the bound at the bound."""
        most = np.float32(self.largest(round))
        still = self.initial if self.values else np.float32(0.0)
        moved = offer.values - still
        if np.abs(moved).max(initial=0.0) <= most:
            return offer
        return Offer(still + np.clip(moved, -most, most), offer.score)

    def check(self, update: Update) -> None:
        """Refuse what no honest sender sends. Raises TooLarge."""
        still = self.initial[update.indices] if self.values else np.float32(0.0)
        found = float(np.abs(update.values - still).max(initial=0.0))
        most = self.largest(update.round)
        most += ROUNDING * (most + float(np.abs(still).max(initial=0.0)))
        if not found <= most:
            raise TooLarge(
                f"a parameter changed by {found:.3g}; the limit is {most:.3g} in round {update.round}"
            )
