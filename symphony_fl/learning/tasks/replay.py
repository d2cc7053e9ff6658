"""Experience replay (section 5.1: "to avoid parameter drift, agents apply regularization using prior distributions or
experience replay"): part of every batch are tasks out of memory.

What is replayed is the task, not its old completion: GRPO samples it anew, so the gradient stays on-policy and needs no
importance weights over many rounds. Rolnick et al. truncate theirs ("Experience Replay for Continual Learning", arXiv
1811.11682). Tasks that were solved sometimes are taken: those that always or never were give no advantage. The prior
distribution is the learner's part: `grpo.GRPO` with ``kl`` > 0 holds the policy to the base model.

What a memory must hold for that (RQ4) is the question of `Recall`. Three answers:

    stored     tasks as they were tried, those solved sometimes: the episodic buffer
    alike      of fresh tasks, the most similar that were solved: retrieval
    renewed    none: new tasks of the skills and levels that the memory has counted, seven numbers for each: a summary
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import numpy as np

from symphony_fl.learning.memory.episodes import Cell, Counts
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.curriculum import Curriculum
from symphony_fl.learning.tasks.task_sampler import Sampler, is_held_out

_TAG = 0x52504C59  # separates this stream from others drawn from the same seed

Recall = Callable[[np.random.Generator, int, int, int], list[Task]]
"""(generator, count, round, step) -> up to ``count`` tasks out of memory."""


def stored(memory: Memory) -> Recall:
    """Tasks solved sometimes but not always, at random."""
    return lambda rng, count, round, step: [episode.task for episode in memory.replay(rng, count)]


def alike(memory: Memory, fresh: Sampler) -> Recall:
    """For each of ``count`` fresh tasks the solved one most similar to it."""

    def recall(rng: np.random.Generator, count: int, round: int, step: int) -> list[Task]:
        asked = fresh.sample(count, round, step) if count else []
        found = [episode.task for task in asked for episode in memory.similar(task, 1)]
        return list({task.prompt: task for task in found}.values())

    return recall


def renewed(counts: Mapping[Cell, Counts], seed: int) -> Recall:
    """New tasks of all skills that were ever counted, at the levels that a curriculum finds worth it."""
    skills = sorted({skill for skill, _ in counts})
    curriculum = Curriculum(skills, counts, seed ^ _TAG) if skills else None
    return lambda rng, count, round, step: curriculum.sample(count, round, step) if curriculum else []


class ReplaySampler:
    """A `tasks.Sampler` that takes about ``share`` of every batch from ``recall`` and the rest from ``fresh``.

    The number replayed is share x n, rounded up or down by chance so that it is right on average; fewer while the
    memory has too few tasks. The memory must not be written between two calls that are to agree, as within a round.

    Raises
    ------
    ValueError
        ``share`` is outside [0, 1].
    """

    def __init__(
        self, fresh: Sampler, recall: Recall, share: float, seed: int, exclude: frozenset[str] = frozenset()
    ) -> None:
        if not 0 <= share <= 1:
            raise ValueError(f"share = {share}: must be in [0, 1]")
        self.fresh = fresh
        self.recall = recall
        self.share = share
        self.seed = seed
        self.exclude = exclude

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """``n`` tasks, the replayed ones last; never a reserved prompt, even if one got into the memory."""
        rng = np.random.default_rng([self.seed, _TAG, round, step])
        wanted = min(n, int(self.share * n + rng.random()))
        tasks = self.recall(rng, wanted, round, step)
        old = []
        for task in tasks:
            skill = get_skill(task.skill)
            if not is_held_out(skill, task.prompt) and task.prompt not in self.exclude:
                old.append(skill.restore_example(task) if isinstance(skill, PromptAnswer) else task)
        return self.fresh.sample(n - len(old), round, step) + old
