"""Combiners for `epidemic` that bound the influence of a Byzantine minority (see `combiners.py`).

A round counts once it has a quorum: more than a third of the agents that sent an update in it or in the previous
`RECENT` rounds, and at least two if there were two. So a lone sender is not its own median, and silent agents block
nothing. A round that leaves the window is closed, and has no effect if it lacks a quorum.

- clip: like `agents`, after clipping each update to `clip` times the round's lower median norm, so that one sender
  cannot outweigh the others (norm clipping, Sun et al. 2019, "Can You Really Backdoor Federated Learning?"; the
  median as in ClippedGossip's adaptive radius, see `robust.py`). Agents need not change the same coordinates.
  Clipping cannot detect flipped signs, so a pairwise sign test follows. It gives the z-score, against a fair coin, of
  two updates' sign agreement on their common coordinates. An update whose median score is below `agreement` is
  dropped from that round. The median is used because colluding agents agree perfectly with each other. If all agents
  learn the same task, honest updates agree, and a threshold of 0 drops the rest. Agents with different tasks agree at
  random, and conflict late in a run, so their threshold is -3. Each update is compared with at most `COMPARED` others,
  sampled identically on every agent, which makes a round's cost linear rather than quadratic in N.
- median, trimmed: per round and coordinate over the updates received, with unsent coordinates as 0. One Byzantine
  agent in four cannot move the median far. Honest minorities lose too: a change by a single agent is dropped.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np

from symphony_fl.exchange.rules.combiners import Combiner, MeanOfAgents, MeanOfSenders, Quota, Taken
from symphony_fl.exchange.rules.rule import MergeError

RECENT = 8
"""The number of earlier rounds whose senders determine the quorum."""

COMPARED = 16
"""The maximum number of updates that each update is compared with."""

_STREAM = 0x434C4950  # separates this sampling from other random streams


@dataclass
class _Update:
    """One update of an open round and its L2 norm."""

    sender: int
    indices: np.ndarray
    units: np.ndarray

    @cached_property
    def length(self) -> float:
        """The L2 norm of the values in grid units, identical on every machine."""
        return _compute_norm(self.units)


@dataclass
class _Round:
    """The updates of an open round, of which the first `counted` are in the total."""

    updates: list[_Update] = field(default_factory=list)
    counted: int = 0


class _OpenRounds(Quota, ABC):
    """Base class of combiners that compare a round's updates, and so buffer them until all N arrive or it closes.

    State: `total` int64 [P], the sum of all counted rounds. `open_sizes` int64 [n, 4], each buffered update's round,
    sender, size and whether it is counted. `open_indices` and `open_units`, their concatenated contents. `heard`
    int64 [m, 2], the (round, sender) pairs needed for quorums.

    Parameters
    ----------
    size : the number of parameters, P.
    agents : the number of agents, N.
    """

    def __init__(self, size: int, agents: int) -> None:
        self.size = size
        self.agents = agents
        self.total = np.zeros(size, dtype=np.int64)
        self.open: dict[int, _Round] = {}
        self.heard: dict[int, set[int]] = {}

    @abstractmethod
    def _combine(self, updates: Sequence[_Update], round: int) -> np.ndarray:
        """Combine a round's updates into int64 [P], independently of their order."""

    def add(self, round: int, update: Taken) -> None:
        """Buffer an update. Once its round is complete, add the round to the total and release its buffer."""
        open_round = self.open.setdefault(round, _Round())
        open_round.updates.append(_Update(*update))
        self.heard.setdefault(round, set()).add(update.sender)
        if len(open_round.updates) == self.expect(round):
            self._update_total(round)
            del self.open[round]

    def replace(self, round: int, before: Sequence[Taken], after: Sequence[Taken]) -> None:
        """Recompute a round's contribution from `after`, a subset of its updates `before`; zero below the quorum."""
        open_round = self.open.get(round)
        if open_round is None:  # a closed round counts entirely or not at all
            open_round = _Round([_Update(*update) for update in before])
            open_round.counted = self._count_eligible(round, open_round.updates)
        remaining = [_Update(*update) for update in after]
        self.total -= self._compute_contribution(round, open_round.updates[: open_round.counted])
        self.total += self._compute_contribution(round, remaining[: self._count_eligible(round, remaining)])
        if round in self.open:
            self.open[round] = _Round(remaining, self._count_eligible(round, remaining))

    def close(self, before: int) -> None:
        """Finalize the rounds before `before`, dropping those without a quorum, and release their buffers."""
        for round in [round for round in self.open if round < before]:
            self._update_total(round)
            del self.open[round]
        for round in [round for round in self.heard if round < before - RECENT]:
            del self.heard[round]

    def quorum(self, round: int) -> int:
        """Return the number of updates that a round needs before it affects the total.

        This is more than a third of the senders in it and the `RECENT` earlier rounds, and at least 2 if there are two.
        """
        recent = len(set().union(*(self.heard.get(n, ()) for n in range(round - RECENT, round + 1))))
        return min(recent, max(2, recent // 3 + 1))

    def view(self) -> np.ndarray:
        """Update the total with the open rounds that have a quorum, and return it in units of 2^-40, float64 [P]."""
        for round in self.open:
            self._update_total(round)
        return self.total.astype(np.float64)

    def _update_total(self, round: int) -> None:
        """Recompute an open round's contribution to the total if its number of eligible updates has changed."""
        open_round = self.open[round]
        due = self._count_eligible(round, open_round.updates)
        if due != open_round.counted:
            self.total -= self._compute_contribution(round, open_round.updates[: open_round.counted])
            self.total += self._compute_contribution(round, open_round.updates[:due])
            open_round.counted = due

    def _count_eligible(self, round: int, updates: Sequence[_Update]) -> int:
        """Return how many of a round's updates count: all, or none below the quorum."""
        return len(updates) if len(updates) >= self.quorum(round) else 0

    def _compute_contribution(self, round: int, updates: Sequence[_Update]) -> np.ndarray | int:
        """Return the amount that a round's updates add to the total, int64 [P], or 0 without updates."""
        return self._combine(updates, round) if updates else 0

    def state(self) -> dict[str, np.ndarray]:
        sizes = []
        updates = []
        for round, open_round in sorted(self.open.items()):
            updates += open_round.updates
            sizes += [
                (round, update.sender, update.indices.size, index < open_round.counted)
                for index, update in enumerate(open_round.updates)
            ]
        round_senders = [
            (round, sender) for round, senders in sorted(self.heard.items()) for sender in sorted(senders)
        ]
        empty = np.zeros(0, dtype=np.int64)
        return {
            "total": self.total,
            "heard": np.array(round_senders, dtype=np.int64).reshape(-1, 2),
            "open_sizes": np.array(sizes, dtype=np.int64).reshape(-1, 4),
            "open_indices": np.concatenate([empty, *(update.indices for update in updates)]),
            "open_units": np.concatenate([empty, *(update.units for update in updates)]),
        }

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        self.total = np.array(state["total"])
        self.open = {}
        self.heard = {}
        start = 0
        for round, sender, size, counted in state["open_sizes"].tolist():
            part = slice(start, start + size)
            indices = np.array(state["open_indices"][part])
            units = np.array(state["open_units"][part])
            open_round = self.open.setdefault(round, _Round())
            open_round.updates.append(_Update(sender, indices, units))
            open_round.counted += counted
            start += size
        for round, sender in state["heard"].tolist():
            self.heard.setdefault(round, set()).add(sender)


class Clip(_OpenRounds):
    """The mean over all agents of norm-clipped updates that pass the sign test.

    Parameters
    ----------
    size : the number of parameters, P.
    agents : the number of agents, N.
    factor : the clipping norm as a multiple of the round's lower median norm, above 0.
    agreement : the minimum sign agreement with the others, in standard deviations of a fair coin.
    """

    def __init__(self, size: int, agents: int, factor: float, agreement: float = -3.0) -> None:
        if not 0.0 < factor < float("inf"):
            raise MergeError(f"clip={factor}: must be above 0")
        super().__init__(size, agents)
        self.factor = factor
        self.agreement = agreement

    def view(self) -> np.ndarray:
        """Return the total of the clipped updates divided by `agents`, in units of 2^-40, float64 [P]."""
        mean: np.ndarray = super().view() / self.agents
        return mean

    def _combine(self, updates: Sequence[_Update], round: int) -> np.ndarray:
        """Sum a round's updates, each clipped to `factor` times their lower median norm, to int64 [P].

        With three or more updates, those whose sign agreement is below `agreement` are dropped, and the rest scaled up.

        The result is machine-independent: norms are integer sums, and IEEE 754 fixes the rounding of square roots,
        quotients and products.
        """
        ordered = sorted(update.length for update in updates)
        max_norm = self.factor * ordered[(len(ordered) - 1) // 2]
        clipped = [
            update.units
            if update.length <= max_norm
            else np.rint(update.units * (max_norm / update.length)).astype(np.int64)
            for update in updates
        ]
        agreements = _compute_agreements(self.size, updates, round)
        counted = [
            (update, units)
            for update, units, score in zip(updates, clipped, agreements, strict=True)
            if len(updates) < 3 or score >= self.agreement
        ]
        total = np.zeros(self.size, dtype=np.int64)
        for update, units in counted:  # rescale to make up for the dropped updates
            total[update.indices] += np.rint(units * (len(updates) / len(counted))).astype(np.int64)
        return self.rescale(round, total)


class Robust(_OpenRounds):
    """The coordinate-wise median or trimmed mean of each round.

    Parameters
    ----------
    size : the number of parameters, P.
    agents : the number of agents, N.
    trim : share of the agents dropped at each end, at least one; None for the median.
    """

    def __init__(self, size: int, agents: int, trim: float | None) -> None:
        if trim is not None and not 0.0 < trim < 0.5:
            raise MergeError(f"trim={trim}: must be above 0 and below 0.5")
        super().__init__(size, agents)
        self.trim = trim

    def _combine(self, updates: Sequence[_Update], round: int) -> np.ndarray:
        """Return the coordinate-wise median or trimmed mean, with unsent coordinates as 0."""
        count = len(updates)
        rows = np.zeros((count, self.size), dtype=np.int64)
        for row, update in zip(rows, updates, strict=True):
            row[update.indices] = update.units
        ordered = np.sort(rows, axis=0)
        cut = (count - 1) // 2 if self.trim is None else max(1, int(self.trim * count))
        if 2 * cut >= count:
            cut = (count - 1) // 2
        trimmed = ordered[cut : count - cut]
        middle: np.ndarray = trimmed.sum(axis=0) // trimmed.shape[0]
        return middle


def _compute_agreements(size: int, updates: Sequence[_Update], round: int) -> list[float]:
    """Return, for each update, the upper median z-score of its sign agreement with the others; 0 if it is alone.

    At most `COMPARED` others are sampled, seeded by the round and the sender. `size` is the number of parameters.
    """
    signs = [np.sign(update.units).astype(np.int8) for update in updates]
    by_sender = sorted(range(len(updates)), key=lambda index: updates[index].sender)
    medians = []
    for row, update in enumerate(updates):
        dense_signs = np.zeros(size, dtype=np.int8)
        dense_signs[update.indices] = signs[row]
        others = [index for index in by_sender if index != row]
        if len(others) > COMPARED:
            rng = np.random.default_rng([_STREAM, round, update.sender])
            others = [others[index] for index in rng.choice(len(others), COMPARED, replace=False)]
        scores = sorted(
            _score_agreement(dense_signs[updates[index].indices] * signs[index]) for index in others
        )
        medians.append(scores[len(scores) // 2] if scores else 0.0)
    return medians


def _score_agreement(products: np.ndarray) -> float:
    """Return the z-score of sign products against a fair coin: their sum over sqrt(non-zero count), or 0 if none."""
    compared = int(np.count_nonzero(products))
    return int(products.sum()) / math.sqrt(compared) if compared else 0.0


def _compute_norm(units: np.ndarray) -> float:
    """Return a machine-independent L2 norm.

    Values are truncated to the 19 leading bits of the largest, then squared and summed as integers (2^24 squares fit
    in 63 bits), so the order of summation does not matter.
    """
    magnitudes = np.abs(units)
    shift = max(0, int(magnitudes.max(initial=0)).bit_length() - 19)
    coarse = magnitudes >> shift
    return math.sqrt(int(np.sum(coarse * coarse))) * 2.0**shift


def build_combiner(
    name: str, size: int, agents: int, trim: float = 0.25, clip: float = 1.5, agreement: float = -3.0
) -> Combiner:
    """Build a combiner by name: agents, senders, clip, median or trimmed. Raises MergeError for any other."""
    if name == "agents":
        return MeanOfAgents(size, agents)
    if name == "senders":
        return MeanOfSenders(size, agents)
    if name == "clip":
        return Clip(size, agents, clip, agreement)
    if name in ("median", "trimmed"):
        return Robust(size, agents, None if name == "median" else trim)
    raise MergeError(f"combine={name!r}: must be one of agents, senders, clip, median, trimmed")
