"""Sampling of a user's rows without replacement."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

_STREAM = 0x45504F43  # separates this random stream from others of the same seed


class EpochSampler:
    """A sampler that visits an agent's rows in a new random order in every epoch.

    The position follows from the round and the step, so there is no state to persist, provided that every step asks
    for the same number of rows. `steps` is the number of steps per round.
    """

    def __init__(self, skills: Sequence[PromptAnswer], seed: int, steps: int) -> None:
        self._skills = skills
        self._seed = seed
        self._steps = steps
        self._offsets = np.cumsum([0, *(len(skill.own_rows) for skill in skills)])
        self._epoch = -1
        self._order = np.zeros(0, np.int64)

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Return the `n` rows of a step. Rounds count from 1."""
        start = (max(0, round - 1) * self._steps + step) * n
        return [self._get_task(position) for position in range(start, start + n)]

    def _get_task(self, position: int) -> Task:
        """Return the row at this position of the endless sequence of shuffled epochs, as a task."""
        epoch, index = divmod(position, int(self._offsets[-1]))
        if epoch != self._epoch:
            self._epoch = epoch
            self._order = np.random.default_rng([self._seed, _STREAM, epoch]).permutation(self._offsets[-1])
        row = self._order[index]
        owner = int(np.searchsorted(self._offsets, row, side="right")) - 1
        skill = self._skills[owner]
        return skill.get_task(int(skill.own_rows[row - self._offsets[owner]]))
