"""What a hostile agent of an experiment does in place of an honest one; the vectors it sends are in `attacks.py`."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from clients.exchange.bounds import Bounds
from clients.protocol.addressing import label_for
from symphony_fl.build.asynchrony import last_round
from symphony_fl.config.network import ColludeOptions, NoAttackOptions, RandomAttackOptions, ScaleOptions
from symphony_fl.config.options import Recipe
from symphony_fl.exchange.attacks import attack
from symphony_fl.exchange.messages.envelope import Sealed, seal
from symphony_fl.exchange.messages.session import Session, Update
from symphony_fl.exchange.rules.rule import Offer

_OTHERS = 1 << 20  # the label of the second of two envelopes; relayed ones are numbered from 1


class Hostile:
    """One hostile agent. Its key is one of the run's, and its envelopes are well formed.

    Parameters
    ----------
    recipe : of the run; its adversary names an attack.
    number : the agent's.
    session, key : as of `Exchange`.
    bounds : what receivers take.
    """

    def __init__(self, recipe: Recipe, number: int, session: Session, key: bytes, bounds: Bounds) -> None:
        options = recipe.adversary
        self.attack = options.attack
        self.rounds = options.rounds
        self.ahead = options.ahead
        self.last_round = last_round(recipe)
        self.number = number
        self.seed = recipe.seed
        self.session = session
        self.key = key
        self.bounds = bounds

    def told(self, offer: Offer, honest: Sealed, neighbours: Sequence[int], round: int) -> dict[str, bytes]:
        """Label -> envelope: what goes to which neighbour in place of an honest agent's envelope.

        The agent itself goes on as if it had told the truth, so what it learns stays as long as an honest change.
        """
        if self.rounds and round not in self.rounds:
            return {label_for(0): honest.data}
        match self.attack.name:
            case "silent":
                return {}
            case "equivocate":
                other = self._sealed(-offer.values, offer.values, honest.update, round)
                return {label_for(0, neighbours[:1]): honest.data, label_for(_OTHERS, neighbours[1:]): other}
        still = self.bounds.initial if self.bounds.values else 0.0 * offer.values
        moved = self._moved(offer.values - still, round)
        dated = min(round + self.ahead, self.last_round)
        return {label_for(0): self._sealed(still + moved, moved, honest.update, dated)}

    def corrupt(self, values: np.ndarray, round: int) -> np.ndarray | None:
        """Return the values that replace an update or a sum under the `tree` rule; None to send nothing."""
        if self.rounds and round not in self.rounds:
            return values
        return None if self.attack.name == "silent" else self._moved(values, round)

    def _moved(self, movement: np.ndarray, round: int) -> np.ndarray:
        options = self.attack
        strength = self.bounds.largest(round)
        if isinstance(options, ScaleOptions | RandomAttackOptions | ColludeOptions):
            strength = options.strength
        return attack(options.name, movement, strength, self.seed, self.number, round)

    def _sealed(self, values: np.ndarray, score: np.ndarray, honest: Update, dated: int) -> bytes:
        """An envelope with these values, float32 [P], where the scores are highest."""
        indices = self.session.selection.select(score, dated)
        return seal(
            self.session,
            self.key,
            round=dated,
            indices=indices,
            values=values[indices],
            adapter=honest.adapter,
            rewards=honest.rewards,
            heard=honest.heard,
        ).data


def hostile_agent(
    recipe: Recipe, number: int, session: Session, key: bytes, bounds: Bounds
) -> Hostile | None:
    """The hostile part of agent ``number``; None of an honest one."""
    honest = number not in recipe.adversary.agents or isinstance(recipe.adversary.attack, NoAttackOptions)
    return None if honest else Hostile(recipe, number, session, key, bounds)
