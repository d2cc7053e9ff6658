"""`choco`: CHOCO-SGD (Koloskova, Stich and Jaggi 2019, "Decentralized Stochastic Optimization and Gossip Algorithms
with Compressed Communication", algorithm 2).

Every agent keeps a public copy of itself and of each neighbour. Only the compressed difference to its own public copy
is sent, so compression errors are corrected later instead of lost:

    q_i = C(theta_i - pub_i);    pub_i += q_i at i and at its neighbours;
    theta_i <- theta_i + gamma * sum over j of w_ij (pub_j - pub_i)

It reaches the exact mean for any contracting C (top-k, sign, few bits), if gamma is small enough: in prototypes at 5
% gamma 0.5 learns and 1.0 collapses. With symmetric weights the network's mean is preserved for any C.

Departures: weights are those of the round's graph, so each neighbour's copy is stored separately instead of their
weighted sum. Copies agree only if every difference arrives once and in order: neighbours must stay the same, and late
updates are applied on arrival. A lost update leaves a permanent error in a neighbour's copy, so the mailbox must
retain undelivered messages. With masks gamma must be about the density: a copy is as old as its coordinate's last
visit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np

from symphony_fl.exchange.rules.rule import MergeError, Offer, Received, in_order

_NEIGHBOUR = "neighbour/"


class Choco:
    """Gossip of compressed differences to public copies.

    Parameters
    ----------
    size : the number of parameters, P.
    gamma : consensus step size, in (0, 1].

    State:
        anchor: float32 [P], the adapter all agents began with; every public copy starts there. begun: uint8 [1].
        public: float32 [P], the agent's own public copy. neighbour/<j>: float32 [P], that of agent j.
    """

    kind = "difference"
    forwards = False

    def __init__(self, size: int, gamma: float = 0.5) -> None:
        if not 0.0 < gamma <= 1.0:
            raise MergeError(f"gamma={gamma}: must be above 0 and at most 1")
        self.size = size
        self.gamma = gamma
        self.state: dict[str, np.ndarray] = {
            "anchor": np.zeros(size, dtype=np.float32),
            "public": np.zeros(size, dtype=np.float32),
            "begun": np.zeros(1, dtype=np.uint8),
        }

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Restore `state`, including any neighbours' copies. Raises MergeError for a wrong or missing key or shape."""
        for name, array in state.items():
            current = self.state.get(name)
            if current is None and not name.startswith(_NEIGHBOUR):
                raise MergeError(f"state {name!r}: unexpected key for choco")
            if array.shape != ((self.size,) if current is None else current.shape):
                raise MergeError(f"state {name!r} has shape {array.shape}")
        if not set(self.state) <= set(state):
            raise MergeError(f"state has {sorted(state)}, expected {sorted(self.state)} at least")
        self.state = {name: np.array(array) for name, array in state.items()}

    def _initialize(self, theta: np.ndarray) -> None:
        """Initialize the public copy from the first adapter, which all agents of a run share."""
        if not self.state["begun"][0]:
            self.state["anchor"] = theta.copy()
            self.state["public"] = theta.copy()
            self.state["begun"][0] = 1

    def start(self, theta: np.ndarray) -> np.ndarray:
        """Return `theta` unchanged. The first call makes it the initial value of all public copies."""
        self._initialize(theta)
        return theta

    def offer(self, theta: np.ndarray) -> Offer:
        """Offer the adapter's difference from its public copy, as both values and score."""
        self._initialize(theta)
        difference = theta - self.state["public"]
        return Offer(values=difference, score=difference)

    def record(self, theta: np.ndarray, indices: np.ndarray, decoded: np.ndarray, round: int) -> np.ndarray:
        """Add the sent difference to this agent's public copy, and return `theta` unchanged."""
        self.state["public"][indices] += decoded
        return theta

    def merge(self, theta: np.ndarray, received: Sequence[Received], round: int) -> np.ndarray:
        """Add the updates to their senders' public copies, and return `theta` after one consensus step.

        The step is gamma * weight * (sender's copy - own public copy), summed over the senders in `received`.
        """
        self._initialize(theta)
        weights: dict[int, float] = {}
        for update in in_order(received):
            copy = self.state.setdefault(f"{_NEIGHBOUR}{update.sender}", self.state["anchor"].copy())
            copy[update.indices] += update.values
            weights[update.sender] = update.weight
        move = np.zeros(self.size, dtype=np.float32)
        for sender, weight in sorted(weights.items()):
            move += np.float32(weight) * (self.state[f"{_NEIGHBOUR}{sender}"] - self.state["public"])
        merged: np.ndarray = theta + np.float32(self.gamma) * move
        return merged
