"""Episodes and their per-cell counts. The database is in `memory`."""

from __future__ import annotations

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from symphony_fl.learning.skills.base import Task
from symphony_fl.storage.text import half_pair

SOLVED = 1.0 - 1e-6  # minimum reward of a solved task: 1, up to rounding
LOTS = 2**62

_HEX = re.compile(r"(?:[0-9a-f]{2})+")

Cell = tuple[str, int]  # skill, difficulty


class Counts(NamedTuple):
    """Attempt statistics of one cell. They are fractional after discounting.

    ``solved`` counts successful attempts. A group is all attempts at one task in one round, and is ``mixed``
    if its rewards differ.
    """

    attempts: float
    solved: float
    groups: float = 0.0
    mixed: float = 0.0


@dataclass(frozen=True)
class Episode:
    """One attempt at one task.

    ``attempt`` is the completion, and ``policy`` the lower-case hex digest of the adapter that sampled it.

    Raises
    ------
    ValueError
        The reward is outside [0, 1], the round below 1, the policy not hex, or a text not valid Unicode.
    """

    task: Task
    attempt: str
    reward: float
    policy: str
    round: int

    def __post_init__(self) -> None:
        if not 0 <= self.reward <= 1:  # also rejects NaN
            raise ValueError(f"reward = {self.reward}: must be in [0, 1]")
        if self.round < 1:
            raise ValueError(f"round = {self.round}: must be at least 1")
        if not _HEX.fullmatch(self.policy):
            raise ValueError(f"policy = {self.policy!r}: must be a digest in lower-case hex")
        for name, text in (
            ("attempt", self.attempt),
            ("prompt", self.task.prompt),
            ("answer", self.task.answer),
        ):
            if half_pair(text):
                raise ValueError(
                    f"{name} = {text!r}: contains an unpaired surrogate, which cannot be encoded as UTF-8"
                )

    @property
    def solved(self) -> bool:
        """Whether the reward is 1, up to rounding."""
        return self.reward >= SOLVED


def tally(episodes: Sequence[Episode]) -> dict[Cell, Counts]:
    """Count a round's episodes per (skill, difficulty) cell. Episodes with the same prompt form a group."""
    rewards: dict[Cell, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    solved: Counter[Cell] = Counter()
    for episode in episodes:
        cell = (episode.task.skill, episode.task.difficulty)
        rewards[cell][episode.task.prompt].append(episode.reward)
        solved[cell] += episode.solved
    return {
        cell: Counts(
            sum(map(len, groups.values())),
            solved[cell],
            len(groups),
            sum(len(set(group)) > 1 for group in groups.values()),
        )
        for cell, groups in rewards.items()
    }


def lot(task: Task) -> int:
    """Hash a task's prompt to [0, LOTS). `Memory.replay` samples tasks in this order."""
    return int.from_bytes(hashlib.sha256(task.prompt.encode()).digest()[:8], "big") % LOTS
