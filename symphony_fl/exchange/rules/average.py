"""`average`: sparse parameter averaging over the graph (SPARTA, with neighbours in place of an all-reduce).

Agents send their adapter's values under a shared mask. With q_i the decoded values of agent i,

    theta_i <- theta_i + alpha * sum over neighbours j of w_ij (q_j - q_i)      at the coordinates of the mask.

Departures from the plain average sum_j w_ij theta_j, and why:
 - q_i, not theta_i, is subtracted: j's step towards i is exactly the opposite of i's step towards j. So with
   symmetric weights any coding preserves the network's mean (Carli et al. 2010, "Gossip consensus algorithms via
   quantized communication"). The coding's error stays on its own agent.
 - An absent neighbour's term is left out: its weight stays on the agent itself, and the sum still keeps the mean as
   long as the absence is mutual.
 - Where j's mask differs from i's (other rounds, data-dependent selections) theta_i stands in for q_i: still
   contracting, no longer mean-preserving.

The sum's order is fixed, so that a hand computation gives the same bits: over neighbours in ascending order,
move += float32(alpha * w_ij) * (q_j - q_i) in float32 from zero, then theta_i + move in float32.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import numpy as np

from symphony_fl.exchange.rules.rule import MergeError, Offer, Received, checked_state, newest_per_sender


class Average:
    """Sparse averaging of values.

    Parameters
    ----------
    size : the number of parameters, P.
    alpha : mixing factor of eq. 4, in (0, 1].

    State:
        public: float32 [P], the last value sent for each coordinate. mask: uint8 [ceil(P/8)], the bits of the
        coordinates sent last. round: int64 [1], that update's round, or -1.
    """

    kind = "values"
    forwards = False

    def __init__(self, size: int, alpha: float = 1.0) -> None:
        if not 0.0 < alpha <= 1.0:
            raise MergeError(f"alpha={alpha}: must be above 0 and at most 1")
        self.size = size
        self.alpha = alpha
        self.state: dict[str, np.ndarray] = {
            "public": np.zeros(size, dtype=np.float32),
            "mask": np.zeros((size + 7) // 8, dtype=np.uint8),
            "round": np.full(1, -1, dtype=np.int64),
        }

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        self.state = checked_state(self.state, state)

    def start(self, theta: np.ndarray) -> np.ndarray:
        """Return `theta` unchanged: this rule needs no preparation for a round."""
        return theta

    def offer(self, theta: np.ndarray) -> Offer:
        """Offer the adapter's values, scored by their change since they were last sent."""
        return Offer(values=theta, score=theta - self.state["public"])

    def record(self, theta: np.ndarray, indices: np.ndarray, decoded: np.ndarray, round: int) -> np.ndarray:
        """Store the sent values, their mask and their round for `merge`, and return `theta` unchanged."""
        self.state["public"][indices] = decoded
        sent = np.zeros(self.size, dtype=np.bool_)
        sent[indices] = True
        self.state["mask"] = np.packbits(sent)
        self.state["round"][0] = round
        return theta

    def merge(self, theta: np.ndarray, received: Sequence[Received], round: int) -> np.ndarray:
        """Return `theta` plus alpha * weight * (neighbour's values - own values) for each sender's newest update.

        Own values are the decoded ones that this agent sent in the same round, or else those of `theta`.
        """
        move = np.zeros(self.size, dtype=np.float32)
        sent = np.unpackbits(self.state["mask"], count=self.size).view(np.bool_)
        for update in newest_per_sender(received):
            local = theta[update.indices]
            if update.round == int(self.state["round"][0]):
                local = np.where(sent[update.indices], self.state["public"][update.indices], local)
            move[update.indices] += np.float32(self.alpha * update.weight) * (update.values - local)
        merged: np.ndarray = theta + move
        return merged
