"""The behaviour of a Byzantine agent in experiments. `attacks.py` computes the vectors that it sends."""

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

_SECOND_LABEL = 1 << 20  # the label of the second of two envelopes; relayed ones are numbered from 1


class Hostile:
    """A Byzantine agent, with a valid key and well-formed envelopes.

    Parameters
    ----------
    recipe : the run's recipe, whose adversary names an attack.
    number : the agent's index.
    session, key : see `Exchange`.
    bounds : the limits that receivers enforce.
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
        """Return the labelled envelopes to send instead of the honest one.

        The agent's own state continues as if it had sent the honest update, so its changes keep an honest magnitude.
        """
        if self.rounds and round not in self.rounds:
            return {label_for(0): honest.data}
        match self.attack.name:
            case "silent":
                return {}
            case "equivocate":
                negated = self._seal_values(-offer.values, offer.values, honest.update, round)
                return {
                    label_for(0, neighbours[:1]): honest.data,
                    label_for(_SECOND_LABEL, neighbours[1:]): negated,
                }
        baseline = self.bounds.initial if self.bounds.values else 0.0 * offer.values
        change = self._apply_attack(offer.values - baseline, round)
        dated = min(round + self.ahead, self.last_round)
        return {label_for(0): self._seal_values(baseline + change, change, honest.update, dated)}

    def corrupt(self, values: np.ndarray, round: int) -> np.ndarray | None:
        """Return the attack's replacement for an update or a sum under the `tree` rule; None to send nothing.

        Outside the attack's rounds, the values are unchanged.
        """
        if self.rounds and round not in self.rounds:
            return values
        return None if self.attack.name == "silent" else self._apply_attack(values, round)

    def _apply_attack(self, movement: np.ndarray, round: int) -> np.ndarray:
        """Return the attack's replacement for an honest change; its default strength is the receivers' limit."""
        options = self.attack
        strength = self.bounds.largest(round)
        if isinstance(options, ScaleOptions | RandomAttackOptions | ColludeOptions):
            strength = options.strength
        return attack(options.name, movement, strength, self.seed, self.number, round)

    def _seal_values(self, values: np.ndarray, score: np.ndarray, honest: Update, dated: int) -> bytes:
        """Seal the values, float32 [P], at the coordinates with the highest scores, dated to round `dated`."""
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
    """Return agent `number`'s Byzantine behaviour, or None if it is honest.

    `key` is the agent's Ed25519 private key, 32 raw bytes. `bounds` holds the limits that receivers enforce.
    """
    honest = number not in recipe.adversary.agents or isinstance(recipe.adversary.attack, NoAttackOptions)
    return None if honest else Hostile(recipe, number, session, key, bounds)
