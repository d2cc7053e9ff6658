"""Robust wrappers that limit the influence of received updates on a neighbour rule.

 - `Clipped`: ClippedGossip (He, Karimireddy and Jaggi 2022, "Byzantine-Robust Decentralized Learning via
   ClippedGossip"): each neighbour's distance to the receiver is clipped to a radius tau before the rule sees it, so
   that no sender moves the receiver by more than w_ij tau. The paper's tau needs the honest neighbours' variance.
   Here it is `factor` times the larger of the receiver's last step and the lower median of the neighbours' distances,
   which a minority cannot raise. So it needs all updates of a round at once.
 - `Middle`: coordinate-wise median or trimmed mean over the receiver and the neighbours (Yin et al. 2018,
   "Byzantine-Robust Distributed Learning"). With two neighbours the median of three tolerates one Byzantine agent.

Both give up the exact mean for safety. They do not support rules that keep public copies (`choco`: clipping would
make the copies differ) or rules that forward (`epidemic` has `median` and `trimmed` of its own, identical on every
agent).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from symphony_fl.exchange.rules.average import Average
from symphony_fl.exchange.rules.delta import Delta
from symphony_fl.exchange.rules.rule import MergeError, Offer, Received, Rule, newest_per_sender

_PREFIX = "rule/"


class _Wrapper:
    """Base class that delegates everything but `merge` to a rule, and records the adapter at the round's start.

    State: the rule's under rule/..., and start: float32 [P].
    """

    forwards = False

    def __init__(self, rule: Rule, size: int) -> None:
        if rule.kind not in ("values", "deltas") or rule.forwards:
            raise MergeError(f"robust aggregation does not support a rule of kind {rule.kind!r}")
        self.rule = rule
        self.kind = rule.kind
        self._start = np.zeros(size, dtype=np.float32)

    @property
    def state(self) -> dict[str, np.ndarray]:
        return {"start": self._start} | {_PREFIX + name: array for name, array in self.rule.state.items()}

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        if "start" not in state or state["start"].shape != self._start.shape:
            raise MergeError("state: 'start' is missing or has the wrong size")
        self._start = np.array(state["start"])
        self.rule.load_state(
            {name.removeprefix(_PREFIX): array for name, array in state.items() if name.startswith(_PREFIX)}
        )

    def start(self, theta: np.ndarray) -> np.ndarray:
        """Start the wrapped rule's round, and store and return its starting adapter."""
        begun = self.rule.start(theta)
        self._start = begun.copy()
        return begun

    def offer(self, theta: np.ndarray) -> Offer:
        return self.rule.offer(theta)

    def record(self, theta: np.ndarray, indices: np.ndarray, decoded: np.ndarray, round: int) -> np.ndarray:
        return self.rule.record(theta, indices, decoded, round)

    def _get_reference(self, theta: np.ndarray, update: Received) -> np.ndarray:
        """Return the values that a no-op update would hold, float32 [k]."""
        return theta[update.indices] if self.kind == "values" else np.zeros_like(update.values)


class Clipped(_Wrapper):
    """Clip each neighbour's distance to a radius.

    Parameters
    ----------
    rule : a rule of kind values or deltas.
    size : the number of parameters, P.
    factor : the radius multiplier, above 0.
    """

    def __init__(self, rule: Rule, size: int, factor: float = 1.0) -> None:
        if not 0.0 < factor < float("inf"):
            raise MergeError(f"factor={factor}: must be above 0")
        super().__init__(rule, size)
        self.factor = factor

    def merge(self, theta: np.ndarray, received: Sequence[Received], round: int) -> np.ndarray:
        """Clip each update's L2 distance from a no-op update to a radius, then merge with the wrapped rule.

        The radius is `factor` times the larger of this agent's step in the round and the lower median distance.
        """
        if not received:
            return self.rule.merge(theta, received, round)
        references = [self._get_reference(theta, update) for update in received]
        distances = [
            _norm(update.values.astype(np.float64) - reference)
            for update, reference in zip(received, references, strict=True)
        ]
        moved = theta.astype(np.float64) - self._start
        own_move = max(_norm(moved[update.indices]) for update in received)
        radius = self.factor * max(own_move, sorted(distances)[(len(distances) - 1) // 2])
        clipped = [
            update if distance <= radius else _shrink_update(update, reference, radius / distance)
            for update, reference, distance in zip(received, references, distances, strict=True)
        ]
        return self.rule.merge(theta, clipped, round)


class Middle(_Wrapper):
    """Coordinate-wise median or trimmed mean in place of the rule's weighted sum.

    Parameters
    ----------
    rule : `average` or `delta`, whose merge is only such a sum. Another rule's merge would be skipped: `noloco`
        agents would never mix.
    size : the number of parameters, P.
    trim : share of the rows dropped at each end, at least one row; None for the median.
    """

    def __init__(self, rule: Rule, size: int, trim: float | None = None) -> None:
        if trim is not None and not 0.0 < trim < 0.5:
            raise MergeError(f"trim={trim}: must be above 0 and below 0.5")
        if not isinstance(rule, Average | Delta):
            raise MergeError("robust=median or trimmed: the rule must be average, delta or epidemic")
        super().__init__(rule, size)
        self.trim = trim

    def merge(self, theta: np.ndarray, received: Sequence[Received], round: int) -> np.ndarray:
        """Return `theta` plus the coordinate-wise median or trimmed mean of the changes in each sender's newest update.

        Unsent coordinates count as 0. For values, the receiver adds a zero change; deltas are scaled by the senders'
        total weight. The wrapped rule's `merge` is not called.
        """
        updates = newest_per_sender(received)
        if not updates:
            return theta.copy()
        local_rows = [np.zeros_like(theta)] if self.kind == "values" else []
        rows = local_rows + [
            _densify(theta.size, update, self._get_reference(theta, update)) for update in updates
        ]
        # For values, the zero row is the receiver. Deltas are scaled by the neighbours' total weight.
        weight = 1.0 if self.kind == "values" else sum(update.weight for update in updates)
        merged: np.ndarray = theta + np.float32(weight) * _compute_trimmed_mean(np.stack(rows), self.trim)
        return merged


def _densify(size: int, update: Received, reference: np.ndarray) -> np.ndarray:
    """Return float32 [size] with the update's values minus `reference` at its indices, and zeros elsewhere."""
    row = np.zeros(size, dtype=np.float32)
    row[update.indices] = update.values - reference
    return row


def _compute_trimmed_mean(rows: np.ndarray, trim: float | None) -> np.ndarray:
    """Return the mean of [n, P] over n, float32 [P], without the share `trim` at each end; the median for None.

    At least one row is dropped at each end if n >= 3.
    """
    count = rows.shape[0]
    cut = (count - 1) // 2 if trim is None else min(max(1, int(trim * count)), (count - 1) // 2)
    middle: np.ndarray = np.sort(rows, axis=0)[cut : count - cut].mean(axis=0, dtype=np.float64)
    return middle.astype(np.float32)


def _shrink_update(update: Received, reference: np.ndarray, share: float) -> Received:
    """Return a copy of the update whose offset from `reference` is scaled by `share`."""
    values = reference + np.float32(share) * (update.values - reference)
    return replace(update, values=values.astype(np.float32))


def _norm(values: np.ndarray) -> float:
    """Return the L2 norm."""
    return float(np.linalg.norm(values))
