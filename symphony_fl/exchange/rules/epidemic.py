"""`epidemic`: a shared state that every agent rebuilds from sparse changes forwarded through the graph.

Shared state with error feedback (as DoubleSqueeze, Tang et al. 2019, and SparseLoCo, Sarfi et al. 2025, do with a
server or an all-reduce), without either. In every round agent i

    starts from        S_i = theta_0 + eta * combination of all updates received      (see `combiners.py`)
    trains             theta_i, and offers o_i = (theta_i - S_i) + residual_i
    sends              q_i = C(o_i) at the selected coordinates, and keeps residual_i = o_i - q_i

and forwards new signed envelopes unchanged. Each hop takes one round, so the hop limit is an age limit: envelopes
that are `hops` rounds old are not forwarded. Sums are exact integers (`fixed_point.py`), so two agents that received
the same updates in any order hold a bit-identical S. This also holds after a network partition shorter than the
window. Duplicates count once.

The residual stays local: with `keep` k an agent starts from S_i + k residual_i, and so specialises. Bytes per agent
grow with N, since every agent receives every update; with the neighbour rules they do not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import numpy as np

from symphony_fl.exchange.fixed_point import UNIT, Feedback, from_grid, to_grid
from symphony_fl.exchange.rules.combiners import Combiner, Quota, Taken
from symphony_fl.exchange.rules.rule import MergeError, Offer, Received
from symphony_fl.identity.replay_window import ReplayWindow

_POOL = "pool/"


class Epidemic:
    """Merge forwarded updates into a state that all agents share.

    Parameters
    ----------
    size : the number of parameters, P.
    number : the agent's index; its updates count like every other agent's.
    combiner : an empty combiner that reduces the updates to one change (`combiners.py`, `robust_combiners.py`).
    eta : outer step size, above 0; 1 applies the combined change unscaled.
    keep : share of the residual that rounds start with, in [0, 1].
    window : rounds for which an update may be late.
    hops : rounds for which an update is forwarded; at least the graph's diameter, at most the window.
    decay : share of the residual that is dropped after each round. In a short run, old changes are stale when they
        are finally sent.

    State:
        anchor: float32 [P], theta_0. start: float32 [P], the adapter at the round's start. begun: uint8 [1].
        residual: int64 [P], on the grid. seen: int64 [n, 2]. pool/...: the combiner's state.
    """

    kind = "deltas"
    forwards = True

    def __init__(
        self,
        size: int,
        number: int,
        combiner: Combiner,
        eta: float = 1.0,
        keep: float = 0.0,
        window: int = 32,
        hops: int = 32,
        decay: float = 0.0,
    ) -> None:
        if not 0 <= decay <= 1:
            raise MergeError(f"decay={decay}: must be in [0, 1]")
        if not 0.0 < eta < float("inf"):
            raise MergeError(f"eta={eta}: must be above 0")
        if not 0 <= keep <= 1:
            raise MergeError(f"keep={keep}: must be in [0, 1]")
        if not 1 <= hops <= window:
            raise MergeError(f"hops={hops}, window={window}: must be 1 <= hops <= window")
        self.number = number
        self.eta = eta
        self.keep = keep
        self.decay = decay
        self.hops = hops
        self.seen = ReplayWindow(window)
        self._combiner = combiner
        self._feedback = Feedback(size)
        self._anchor = np.zeros(size, dtype=np.float32)
        self._start = np.zeros(size, dtype=np.float32)
        self._begun = np.zeros(1, dtype=np.uint8)

    @property
    def state(self) -> dict[str, np.ndarray]:
        arrays: dict[str, np.ndarray] = {
            "anchor": self._anchor,
            "start": self._start,
            "begun": self._begun,
            "residual": self._feedback.residual,
            "seen": self.seen.state(),
        }
        return arrays | {_POOL + name: array for name, array in self._combiner.state().items()}

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Restore `state`, including the combiner's. Raises MergeError if the keys or the [P] arrays do not match."""
        current = self.state
        if sorted(current) != sorted(state):
            raise MergeError(f"state has {sorted(state)}, expected {sorted(current)}")
        for name in ("anchor", "start", "residual", "pool/total"):
            if state[name].shape != current[name].shape or state[name].dtype != current[name].dtype:
                raise MergeError(f"state {name!r} is {state[name].dtype} {state[name].shape}")
        self._anchor, self._start = np.array(state["anchor"]), np.array(state["start"])
        self._begun, self._feedback.residual = np.array(state["begun"]), np.array(state["residual"])
        self.seen.load_state(state["seen"])
        self._combiner.load_state(
            {name.removeprefix(_POOL): array for name, array in state.items() if name.startswith(_POOL)}
        )

    def weigh_rounds(self, count_members: Callable[[int], int]) -> None:
        """Average each round over `count_members(round)` agents. This applies to the updates that are added later."""
        assert isinstance(self._combiner, Quota)
        self._combiner.count_members = count_members

    def shared(self) -> np.ndarray:
        """Return the initial adapter plus eta times the combined updates, float32 [P].

        This shared state is bit-identical on agents with the same updates.
        """
        change = self._combiner.view() * (UNIT * self.eta)
        state: np.ndarray = self._anchor.astype(np.float64) + change
        return state.astype(np.float32)

    def total(self, later: Sequence[Received]) -> np.ndarray:
        """Return the fixed-point sum of all merged updates except `later`, int64 [P]. Needs the `agents` combiner."""
        total = np.array(self._combiner.state()["total"])
        for update in _convert_to_grid(later):
            total[update.indices] -= update.units
        return total

    def go_on_from(self, total: np.ndarray, newest: int, missing: Mapping[int, set[int]]) -> None:
        """Replace the local sum of updates with a peer's `total`, which covers the rounds up to `newest`.

        `missing` maps every author to its rounds that `total` lacks; its other rounds now count as duplicates.
        """
        self._combiner.load_state({"total": total})
        self.seen.newest = dict.fromkeys(missing, newest)
        self.seen.missing = {author: set(rounds) for author, rounds in missing.items()}

    def _initialize(self, theta: np.ndarray) -> None:
        """Store `theta` as the run's initial adapter, on the first call only."""
        if not self._begun[0]:
            self._anchor = theta.copy()
            self._begun[0] = 1

    def _compute_start(self) -> np.ndarray:
        """Return the adapter to train from: the shared state plus `keep` times the unsent residual."""
        shared = self.shared()
        return shared + np.float32(self.keep) * from_grid(self._feedback.residual) if self.keep else shared

    def start(self, theta: np.ndarray) -> np.ndarray:
        """Start a round from the shared state plus `keep` times the residual. Only the first call reads `theta`."""
        self._initialize(theta)
        self._start = self._compute_start()
        return self._start.copy()

    def _compute_change(self, theta: np.ndarray) -> np.ndarray:
        """Return `theta` minus the adapter at the round's start, float64 [P]."""
        return theta.astype(np.float64) - self._start

    def offer(self, theta: np.ndarray) -> Offer:
        """Offer the round's change plus the error-feedback residual, as both values and score."""
        pending = self._feedback.offer(self._compute_change(theta))
        return Offer(values=pending, score=pending)

    def record(self, theta: np.ndarray, indices: np.ndarray, decoded: np.ndarray, round: int) -> np.ndarray:
        """Add the sent values to the shared state and the unsent change to the residual, which then decays.

        Return the adapter to train from next, which replaces `theta`.
        """
        units = self._feedback.sent(self._compute_change(theta), indices, decoded)
        if self.decay:
            self._feedback.residual = (self._feedback.residual * (1 - self.decay)).astype(np.int64)
        self._add_own_update(round, indices, units)
        self._start = self._compute_start()
        return self._start.copy()

    def merge(self, theta: np.ndarray, received: Iterable[Received], round: int) -> np.ndarray:
        """Add new updates to the shared state, and return it plus `keep` times the residual.

        Duplicates and mixing weights are ignored, as are changes to `theta` that `record` has not seen.
        """
        self._initialize(theta)
        for update in received:
            self._add_update(update.sender, update.round, update.indices, to_grid(update.values))
        return self._compute_start()

    def _add_own_update(self, round: int, indices: np.ndarray, units: np.ndarray) -> None:
        """Add this agent's sent update, in fixed point, to the shared state like any other agent's."""
        self._add_update(self.number, round, indices, units)

    def _add_update(self, sender: int, round: int, indices: np.ndarray, units: np.ndarray) -> None:
        """Add an update unless it is a duplicate, and close the rounds beyond the window to bound memory.

        An empty update comes from an adapter of another shape.
        """
        if self.seen.add(sender, round) and indices.size:
            self._combiner.add(round, Taken(sender, indices, units))
            self._combiner.close(max(self.seen.newest.values()) - self.seen.window)

    def close_rounds(self, before: int) -> None:
        """Finalize the rounds before `before`, even if updates are missing."""
        self._combiner.close(before)

    def passes_on(self, update_round: int, round: int) -> bool:
        """Return whether an update of `update_round` is still forwarded in `round`: it is under `hops` rounds old."""
        return round - update_round < self.hops

    def replace(self, round: int, before: Sequence[Received], after: Sequence[Received]) -> None:
        """Recombine a round from the subset `after` of its updates. `before` holds all that have counted so far."""
        self._combiner.replace(round, _convert_to_grid(before), _convert_to_grid(after))


def _convert_to_grid(updates: Sequence[Received]) -> list[Taken]:
    """Convert updates to the combiners' form, with int64 fixed-point values and without rounds or weights."""
    return [Taken(update.sender, update.indices, to_grid(update.values)) for update in updates]
