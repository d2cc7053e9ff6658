"""One agent's totals for the accounts: its credits to others, and its work for them."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Literal

from symphony_fl.identity.endorsements import Measurement, seal_endorsement
from symphony_fl.society.beacons.contract import MAX_COST, Terms, digest_of
from symphony_fl.society.ledger.profiles import OFFERS
from symphony_fl.society.ledger.records import EndorsementRecord, encode
from symphony_fl.society.ledger.standing import Evidence, Outcomes

Unit = Literal["none", "answers", "seconds"]
"""The unit of prices: nothing, one per answer, or an answer's duration."""
MOST = 4096  # maximum agents tracked
GROWTH = 1.1  # record a total again once it has grown by this factor, so that the log grows logarithmically


def price(unit: Unit, seconds: float) -> float:
    """Return an answer's price: 0 for "none", 1 for "answers", and for "seconds" its duration, at most `MAX_COST`."""
    if unit == "none":
        return 0.0
    return 1.0 if unit == "answers" else min(seconds, MAX_COST)


class Settlements:
    """Totals by agent, in units of the recipe.

    Parameters
    ----------
    unit : the recipe's unit. No answer is credited with more than it allows, whatever the bid asked.

    Attributes
    ----------
    credits, done : by agent, the totals (reward x price, price) of its answers, and the work done for it. Replaced,
        never mutated, so other threads may read them.
    """

    def __init__(self, unit: Unit) -> None:
        self.unit = unit
        self.credits: dict[str, tuple[float, float]] = {}
        self.done: dict[str, float] = {}
        self._recorded: dict[str, float] = {}  # agent -> total price last recorded in the ledger

    def judged(self, agent: str, terms: Terms, worth: float) -> None:
        """Add (reward x price, price) to an agent's credits, for an answer whose reward, 0 to 1, is the last argument.

        The price is the bid's cost, capped at the unit's price for its estimated time.
        """
        asked = min(terms.cost, price(self.unit, terms.seconds))
        if asked > 0:
            credited, before = self.credits.get(agent, (0.0, 0.0))
            self.credits = _update_total(self.credits, agent, (credited + worth * asked, before + asked))

    def worked(self, agent: str, asked: float) -> None:
        """Add the price `asked` to the total work that this agent has done for the requester `agent`."""
        if asked > 0:
            self.done = _update_total(self.done, agent, self.done.get(agent, 0.0) + asked)

    def evidence(self, did: str) -> list[Evidence]:
        """Return the credits as evidence, as the ledger of this agent, `did`, will record them."""
        return [Evidence(did, agent, OFFERS, Outcomes(*totals)) for agent, totals in self.credits.items()]

    def records(self, private_key: bytes, now: float) -> list[bytes]:
        """Return signed ledger records of the credits whose total price has grown by `GROWTH` since their last record.

        They are marked as recorded, so the caller must append them. Each supersedes its agent's previous one.
        """
        new_records = []
        unit = digest_of(self.unit.encode())
        for agent, (credited, asked) in self.credits.items():
            if asked < GROWTH * self._recorded.get(agent, 0.0):
                continue
            self._recorded[agent] = asked
            count = math.ceil(asked)
            measured = Measurement(OFFERS, "requests", min(1.0, credited / count), count, unit)
            new_records.append(
                encode(EndorsementRecord(seal_endorsement(private_key, agent, unit, int(now), measured)))
            )
        return new_records

    def state(self) -> dict[str, Any]:
        """Return the state as JSON-compatible values."""
        return {"unit": self.unit, "credits": self.credits, "done": self.done, "recorded": self._recorded}

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`, unless they have another unit."""
        if state["unit"] != self.unit:
            return
        self.credits = {agent: (credited, asked) for agent, (credited, asked) in state["credits"].items()}
        self.done, self._recorded = dict(state["done"]), dict(state["recorded"])


def _update_total[T](totals: Mapping[str, T], agent: str, value: T) -> dict[str, T]:
    """Return a copy with the agent's total set, evicting the least recently updated beyond `MOST`."""
    others = [(other, total) for other, total in totals.items() if other != agent]
    return dict([*others, (agent, value)][-MOST:])
