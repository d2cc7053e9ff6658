"""What others can learn of an agent's feedback from what the agent learnt of it, as differential privacy.

Of records: `algorithms/private_dpo.py` adds noise to every step; `epsilon_spent` says what that is worth.

Of labels: who preferred what is hidden, that they compared these two is not. Randomized response (Warner, 1965) turns
each comparison around with probability 1 / (1 + e^epsilon), once. Then whatever is learnt from it, in however many
rounds, has that epsilon. `dpo.dpo_loss` with ``robust`` corrects the mean over the flips; Chowdhury et al., "Provably
Robust DPO", arXiv 2403.00409.

Chance comes from a secret of the agent and the record alone. A record is flipped in the same way in every round and
every run, since a fresh draw each time would average out. Who knows the recipe's seed cannot undo it. Two people who
compared the same answers have a draw each: one for both would show whether they agree.
"""

from __future__ import annotations

import hashlib
import hmac
import math
from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FeedbackStore

DELTA = 1e-5
ORDERS = (*range(2, 64), 80, 128, 256, 512)  # whole ones, which are computed exactly and at once


def flip_rate(epsilon: float) -> float:
    """The probability with which a label is turned around."""
    return 1 / (1 + math.exp(epsilon))


def epsilon_spent(noise: float, rate: float, steps: int) -> float:
    """The epsilon, at `DELTA`, of that many steps on records that each are in a step with probability ``rate``.

    Neighbouring data differ by one record that is there or not. Google's dp-accounting computes it from Renyi
    divergences.

    Parameters
    ----------
    noise : standard deviation in units of the clipping norm.
    """
    from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, SelfComposedDpEvent, rdp

    if steps == 0:
        return 0.0
    event = SelfComposedDpEvent(PoissonSampledDpEvent(rate, GaussianDpEvent(noise)), steps)
    return float(rdp.RdpAccountant(ORDERS).compose(event).get_epsilon(DELTA))


_HELD = np.dtype([("compared", "u8"), ("number", "i8")])


class RandomizedLabels:
    """Preferences as they may be learnt from.

    Parameters
    ----------
    secret : of the agent, such as its private key.
    """

    kinds = ("preference",)
    """What can be randomized: a label of two values."""

    def __init__(self, epsilon: float, secret: bytes) -> None:
        self.epsilon = epsilon
        self._secret = secret
        self._held = np.empty(0, _HELD)

    def draw(self, store: FeedbackStore, count: int, rng: np.random.Generator) -> list[Preference]:
        """Up to ``count`` different preferences, turned around or not, in random order.

        The store draws by digests, which depend on the labels. So they are drawn here, from the order of what was
        compared.
        """
        return _list_preferences(self.draw_records(store, count, rng))

    def draw_records(self, store: FeedbackStore, count: int, rng: np.random.Generator) -> list[Record]:
        """Draw the same preferences as `draw`, with their provenance."""
        self._look(store)
        places = rng.choice(len(self._held), min(count, len(self._held)), replace=False)
        drawn = self._randomize(store.numbered(self._held["number"][places].tolist()))
        return [drawn[place] for place in rng.permutation(len(drawn))]

    def randomized(self, records: Iterable[Record]) -> list[Preference]:
        """The preferences among these, turned around or not, in an order that does not depend on their labels."""
        return _list_preferences(self._randomize(records))

    def _randomize(self, records: Iterable[Record]) -> list[Record]:
        labelled = [
            (*self._answer(record.content, record.provenance), record.provenance)
            for record in records
            if isinstance(record.content, Preference)
        ]
        labelled.sort(key=lambda item: (item[0], item[1].chosen))
        return [Record(pair, provenance) for _, pair, provenance in labelled]

    def _look(self, store: FeedbackStore) -> None:
        """Know every comparison that trains, 16 bytes each: once all of them, later on what has come since."""
        for known in (self._held, np.empty(0, _HELD)):
            after = int(known["number"].max(initial=0))
            new = [(_name(*compared), number) for number, *compared in store.compared(after)]
            if new:
                known = np.concatenate([known, np.array(new, _HELD)])
                known = known[np.argsort(known["compared"], kind="stable")]
            self._held = known
            if len(self._held) == store.count("preference", held_out=False):  # else some were removed
                return

    def _answer(self, pair: Preference, told: Provenance) -> tuple[bytes, Preference]:
        """(what names the comparison without its label, the answer)."""
        first, second = sorted((pair.chosen, pair.rejected))  # the draw must not depend on the label
        by = Provenance(told.giver, domain=told.domain)
        name = Record(Preference(pair.prompt, first, second), by).digest
        drawn = hmac.digest(self._secret, b"symphony-fl/labels\0" + name, hashlib.sha256)
        if int.from_bytes(drawn[:8], "big") / 2**64 >= flip_rate(self.epsilon):
            return name, pair
        return name, replace(pair, chosen=pair.rejected, rejected=pair.chosen)


def _list_preferences(records: Iterable[Record]) -> list[Preference]:
    return [record.content for record in records if isinstance(record.content, Preference)]


def _name(prompt: str, one: str, other: str, giver: str, domain: str) -> int:
    """Of a comparison, the same whichever answer was preferred."""
    words = "\0".join([prompt, *sorted((one, other)), giver, domain])
    return int.from_bytes(hashlib.blake2b(words.encode(), digest_size=8).digest(), "big")
