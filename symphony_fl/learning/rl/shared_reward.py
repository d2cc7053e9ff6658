"""The shared reward of section 5.2 (4), "a windowed delayed average of all local rewards", computed by each
agent.

    x_j(t) = sum of count * mean / sum of count      over the rounds (t - delay - window, t - delay] that j reported
    value(t) = trimmed mean of x_j(t)                over the agents j that reported, including the agent itself

No server computes it: reports travel in envelopes, and every agent averages those it has received. Agents
with the same reports compute bit-identical values, regardless of the order of arrival.

Departure from the paper: a trimmed mean or a median (Yin et al., "Byzantine-Robust Distributed Learning",
arXiv 1803.01498) in place of the mean, since rewards are self-reported. To bound the influence of one
Byzantine agent among n, let h_1 <= ... <= h_(n-1) be the others' x_j, h_0 = 0, h_n = 1, and c the values cut
at each end. Whatever it reports, or if it reports nothing (with at least one other), the value stays within

    [mean of h_c .. h_(n-c-1),  mean of h_(c+1) .. h_(n-c)]        of width (h_(n-c) - h_c) / (n - 2c)

because reports are clipped to [0, 1], the value is monotone in each x_j, and these are its limits as the
Byzantine report goes to either end. For an odd n the median's interval lies between the two middle order
statistics of the others. With fewer than three agents nothing is cut (c = 0), because two cannot tell which
of them lies. An agent then trusts its own reward, and the other moves the value by at most `SWAY`. It relies
on a single other agent only for a skill in which it has no reward itself. Here n counts the agents that
reported the skill within the window, including the Byzantine one, so a skill that few agents practise is less
protected.

The delay is not only lag: a value that is older than the round it is used in does not depend on that round's samples,
so as a baseline it leaves the policy gradient unbiased (`grpo_loss.mixed_advantages`).

N agents, S skills; K = window + delay rounds are stored.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Protocol

import numpy as np

AHEAD = 1000
"""The most rounds by which a report may be ahead of both its sender's and this agent's newest round."""
SWAY = 0.1
"""The most that one other agent can move the value when only it and this agent have reported."""
MAX_COUNT = 1 << 20
"""The most tasks per report, so that sums of counts stay exact in float64."""
_EMPTY = -1  # the round of an empty slot


class Report(Protocol):
    """An agent's reward in one round: ``mean`` over ``count`` tasks of the skill ``name``."""

    @property
    def name(self) -> str: ...

    @property
    def mean(self) -> float: ...

    @property
    def count(self) -> int: ...


class SharedReward:
    """One agent's view of all agents' rewards. It stores at most N K S reports.

    Parameters
    ----------
    number : the agent's index, 0..N-1
    agents : the number of agents, N
    skills : the run's skill names, in an order that never changes: the state stores them by index
    window : rounds averaged over
    delay : rounds before the current one at which the window ends
    trim : share of the agents cut at each end, at least one where there are three; None for the median
    in_step : agents have rounds in common; else the window is that of each sender's own newest rounds
    capacity : the number up to which N grows when agents join

    Raises
    ------
    ValueError
        A parameter is out of its range.
    """

    def __init__(
        self,
        number: int,
        agents: int,
        skills: Sequence[str],
        window: int,
        delay: int,
        trim: float | None,
        in_step: bool = True,
        capacity: int = 0,
    ) -> None:
        if not 0 <= number < agents:
            raise ValueError(f"number = {number}: must be in 0..{agents - 1}, there are {agents} agents")
        if not skills or len(set(skills)) != len(skills):
            raise ValueError(
                f"skills = {', '.join(skills) or 'none'}: must be non-empty and have no duplicates"
            )
        if window < 1:
            raise ValueError(f"window = {window}: must be at least 1")
        if delay < 0:
            raise ValueError(f"delay = {delay}: must be at least 0")
        if trim is not None and not 0 < trim < 0.5:
            raise ValueError(f"trim = {trim}: must be above 0 and below 0.5, or None for the median")
        self.number = number
        self.agents = agents
        self.capacity = max(capacity, agents)
        self.skills = tuple(skills)
        self.window = window
        self.delay = delay
        self.trim = trim
        self.in_step = in_step
        self.kept = window + delay
        # The report of round t is in slot t % K of its sender's ring buffer.
        self._rounds_NK = np.full((agents, self.kept), _EMPTY, dtype=np.int64)
        self._counts_NKS = np.zeros((agents, self.kept, len(skills)), dtype=np.int32)
        # float32 as on the wire, so that an agent's own reports equal its peers' copies.
        self._means_NKS = np.zeros((agents, self.kept, len(skills)), dtype=np.float32)

    def hear(self, sender: int, round: int, reports: Sequence[Report]) -> Counter[str]:
        """Record a sender's reports of a round, which may be the agent's own. Means are clipped to [0, 1].

        The first report of a round stands. A round older than the K newest of its sender is forgotten: a
        sender that is `a` rounds ahead lacks the `a` oldest of the window. The order of calls does not matter
        as long as none is rejected as "absurd", and no round is reported twice with different content.

        Returns
        -------
        Counter
            The ignored reports by reason. For a whole report: "unknown_sender", "old" (no longer stored), "absurd"
            (negative or too far ahead, see `AHEAD`), "repeated". For single skills: "unknown_skill", "same_skill"
            (twice in one report), "not_finite", "bad_count" (not in 1..`MAX_COUNT`).
        """
        reason = self._find_rejection_reason(sender, round)
        if reason is not None:
            return Counter([reason])
        stale_K = self._rounds_NK[sender] <= round - self.kept
        self._rounds_NK[sender, stale_K] = _EMPTY
        self._counts_NKS[sender, stale_K] = 0
        self._means_NKS[sender, stale_K] = 0
        slot = round % self.kept
        self._rounds_NK[sender, slot] = round
        ignored: Counter[str] = Counter()
        for report in reports:
            if report.name not in self.skills:
                ignored["unknown_skill"] += 1
                continue
            at = (sender, slot, self.skills.index(report.name))
            if not math.isfinite(report.mean):
                ignored["not_finite"] += 1
            elif not 1 <= report.count <= MAX_COUNT:
                ignored["bad_count"] += 1
            elif self._counts_NKS[at]:
                ignored["same_skill"] += 1
            else:
                self._counts_NKS[at] = report.count
                self._means_NKS[at] = min(max(report.mean, 0.0), 1.0)
        return ignored

    def value(self, round: int, skill: str | None = None) -> float | None:
        """Return the trimmed mean over agents of their mean rewards in a round's delayed window, for one skill or all.

        The result is in [0, 1], or None if the window is empty. If only this agent and one other reported, it stays
        within `SWAY` of this agent's own mean.

        Raises
        ------
        ValueError
            ``skill`` is not one of the run's.
        """
        if skill is not None and skill not in self.skills:
            raise ValueError(f"skill = {skill!r}: must be one of {', '.join(self.skills)}")
        columns = slice(None) if skill is None else [self.skills.index(skill)]
        last_N1 = self._rounds_NK.max(axis=1, keepdims=True)
        if self.in_step:
            last_N1 = np.full_like(last_N1, round - self.delay)
        inside_NK = (last_N1 - self.window < self._rounds_NK) & (self._rounds_NK <= last_N1)
        inside_NK &= self._rounds_NK != _EMPTY
        counts_NKS = self._counts_NKS[:, :, columns] * inside_NK[:, :, None].astype(np.float64)
        counts_N = counts_NKS.sum(axis=(1, 2))
        totals_N = (counts_NKS * self._means_NKS[:, :, columns]).sum(axis=(1, 2))
        reported_N = counts_N > 0
        if not reported_N.any():
            return None
        means_n = totals_N[reported_N] / counts_N[reported_N]
        value = trimmed_mean(means_n, self.trim)
        if len(means_n) == 2 and reported_N[self.number]:
            own_mean = float(totals_N[self.number] / counts_N[self.number])
            return min(max(value, own_mean - SWAY), own_mean + SWAY)
        return value

    def get_mean(self, agent: int, skill: str) -> float:
        """Return one agent's mean reward on a skill over its stored reports; 0 without any."""
        at = slice(agent, agent + 1), slice(None), self.skills.index(skill)
        return float((self._counts_NKS[at] * self._means_NKS[at]).sum() / max(1, self._counts_NKS[at].sum()))

    def state(self) -> dict[str, np.ndarray]:
        """Return copies of the state: ``rounds`` int64 [N, K], ``counts`` int32 and ``means`` float32 [N, K, S]."""
        return {name: array.copy() for name, array in self._arrays().items()}

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Load the result of `state`.

        Raises
        ------
        ValueError
            An array is missing, unknown, or of another shape or type: other agents, skills, window or delay.
        """
        self._grow(len(state.get("rounds", ())))
        arrays = self._arrays()
        if sorted(state) != sorted(arrays):
            raise ValueError(f"shared reward: state has {sorted(state)}, expected {sorted(arrays)}")
        for name, array in arrays.items():
            loaded = state[name]
            if loaded.shape != array.shape or loaded.dtype != array.dtype:
                raise ValueError(
                    f"shared reward: {name!r} is {loaded.dtype} {loaded.shape}, expected {array.dtype} {array.shape}"
                )
        for name, array in arrays.items():
            array[:] = state[name]

    def forget(self, sender: int) -> None:
        """Drop an agent's reports."""
        if sender < self.agents:
            self._rounds_NK[sender] = _EMPTY
            self._counts_NKS[sender] = 0

    def _grow(self, agents: int) -> None:
        """Extend the arrays to `agents` rows, unless they are that large already or it exceeds the capacity."""
        if self.agents < agents <= self.capacity:
            rows = [(0, agents - self.agents), (0, 0), (0, 0)]
            self._rounds_NK = np.pad(self._rounds_NK, rows[:2], constant_values=_EMPTY)
            self._counts_NKS = np.pad(self._counts_NKS, rows)
            self._means_NKS = np.pad(self._means_NKS, rows)
            self.agents = agents

    def _arrays(self) -> dict[str, np.ndarray]:
        """Return the ring buffers by name, not copied: rounds [N, K], counts [N, K, S] and means [N, K, S]."""
        return {"rounds": self._rounds_NK, "counts": self._counts_NKS, "means": self._means_NKS}

    def _find_rejection_reason(self, sender: int, round: int) -> str | None:
        """Return the reason to ignore a whole report (see `hear`), or None; first add rows for a new sender.

        The agent's own rounds may jump arbitrarily far.
        """
        self._grow(sender + 1)
        if not 0 <= sender < self.agents:
            return "unknown_sender"
        newest = int(self._rounds_NK[sender].max())
        # This agent's newest round counts too, so that a long-absent sender is accepted again.
        latest = max(newest, int(self._rounds_NK[self.number].max()))
        if round < 0 or (sender != self.number and round > latest + AHEAD):
            return "absurd"
        if round <= newest - self.kept:
            return "old"
        return "repeated" if self._rounds_NK[sender, round % self.kept] == round else None


def trimmed_mean(values: np.ndarray, trim: float | None) -> float:
    """Return the mean of n > 0 values without the ``trim`` * n lowest and highest, or for None the median.

    The number cut at each end is rounded down, but is at least one if n > 2.
    """
    max_cut = (len(values) - 1) // 2
    cut = max_cut if trim is None else min(max(1, int(trim * len(values))), max_cut)
    return float(np.sort(values)[cut : len(values) - cut].mean())
