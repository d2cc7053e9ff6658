"""Differential privacy for an agent's feedback, against observers of its updates.

Record-level privacy: `algorithms/private_dpo.py` adds noise to every step, and `epsilon_spent` computes the
guarantee.

Label-level privacy hides which answer was preferred, but not that the two were compared. Randomized response
(Warner, 1965) flips each label once, with probability 1 / (1 + e^epsilon). Any number of training rounds on
the result then has that epsilon. `dpo.dpo_loss` with ``robust`` removes the bias of the flips; Chowdhury et
al., "Provably Robust DPO", arXiv 2403.00409.

A flip depends only on the agent's secret and the record, so the recipe's seed does not reveal it. It is the
same in every round and run, because fresh draws would average out. Two authors of the same comparison get
independent draws, because a shared one would reveal whether they agree.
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
from symphony_fl.learning.privacy.accounting import Steps, compute_renyi_epsilon


def flip_rate(epsilon: float) -> float:
    """Return the probability with which randomized response flips a label."""
    return 1 / (1 + math.exp(epsilon))


def epsilon_spent(noise: float, rate: float, steps: int) -> float:
    """Return epsilon at `DELTA` after ``steps`` steps that each sample a record with probability ``rate``.

    Neighbouring datasets differ by adding or removing one record. Uses the Renyi accountant of Google's
    dp-accounting.

    Parameters
    ----------
    noise : standard deviation in units of the clipping norm.
    """
    return compute_renyi_epsilon([Steps(noise, rate, steps)])


_INDEX_DTYPE = np.dtype([("compared", "u8"), ("number", "i8")])


class RandomizedLabels:
    """Samples preferences with randomized response applied to their labels.

    Parameters
    ----------
    secret : a secret of the agent, such as its private key.
    """

    kinds = ("preference",)
    """Only binary labels can be randomized."""

    def __init__(self, epsilon: float, secret: bytes) -> None:
        self.epsilon = epsilon
        self._secret = secret
        self._index = np.empty(0, _INDEX_DTYPE)

    def draw(self, store: FeedbackStore, count: int, rng: np.random.Generator) -> list[Preference]:
        """Sample up to ``count`` distinct preferences with randomized labels, in random order.

        The store samples by digest, which depends on the label. This method samples from a label-independent
        index instead.
        """
        return _list_preferences(self.draw_records(store, count, rng))

    def draw_records(self, store: FeedbackStore, count: int, rng: np.random.Generator) -> list[Record]:
        """Sample up to `count` preference records without replacement, unsigned and with randomized labels."""
        self._refresh_index(store)
        indices = rng.choice(len(self._index), min(count, len(self._index)), replace=False)
        drawn = self._randomize(store.numbered(self._index["number"][indices].tolist()))
        return [drawn[index] for index in rng.permutation(len(drawn))]

    def randomized(self, records: Iterable[Record]) -> list[Preference]:
        """Return the records' preferences with randomized labels, in a label-independent order."""
        return _list_preferences(self._randomize(records))

    def _randomize(self, records: Iterable[Record]) -> list[Record]:
        """Return the preference records, unsigned, with randomized labels and in a label-independent order."""
        labelled = [
            (*self._randomize_label(record.content, record.provenance), record.provenance)
            for record in records
            if isinstance(record.content, Preference)
        ]
        labelled.sort(key=lambda item: (item[0], item[1].chosen))
        return [Record(pair, provenance) for _, pair, provenance in labelled]

    def _refresh_index(self, store: FeedbackStore) -> None:
        """Add new training comparisons to the index (16 bytes each), or rebuild it if any were removed."""
        for index in (self._index, np.empty(0, _INDEX_DTYPE)):
            after = int(index["number"].max(initial=0))
            new = [(_hash_comparison(*compared), row_id) for row_id, *compared in store.compared(after)]
            if new:
                index = np.concatenate([index, np.array(new, _INDEX_DTYPE)])
                index = index[np.argsort(index["compared"], kind="stable")]
            self._index = index
            # A mismatch means that records were removed.
            if len(self._index) == store.count("preference", held_out=False):
                return

    def _randomize_label(self, pair: Preference, provenance: Provenance) -> tuple[bytes, Preference]:
        """Return a label-independent digest, and the preference with its label possibly flipped."""
        first, second = sorted((pair.chosen, pair.rejected))  # the draw must not depend on the label
        author = Provenance(provenance.giver, domain=provenance.domain)
        name = Record(Preference(pair.prompt, first, second), author).digest
        drawn = hmac.digest(self._secret, b"symphony-fl/labels\0" + name, hashlib.sha256)
        if int.from_bytes(drawn[:8], "big") / 2**64 >= flip_rate(self.epsilon):
            return name, pair
        return name, replace(pair, chosen=pair.rejected, rejected=pair.chosen)


def _list_preferences(records: Iterable[Record]) -> list[Preference]:
    """Return the contents of the preference records, skipping records of other kinds."""
    return [record.content for record in records if isinstance(record.content, Preference)]


def _hash_comparison(prompt: str, first: str, second: str, giver: str, domain: str) -> int:
    """Hash a comparison independently of its label."""
    words = "\0".join([prompt, *sorted((first, second)), giver, domain])
    return int.from_bytes(hashlib.blake2b(words.encode(), digest_size=8).digest(), "big")
