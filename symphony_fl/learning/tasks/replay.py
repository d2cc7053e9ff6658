"""Experience replay (section 5.1: "to avoid parameter drift, agents apply regularization using prior distributions or
experience replay"): part of every batch are tasks out of memory.

The task is replayed, not its old completion: GRPO samples it anew, so the gradient stays on-policy and needs
no importance weights over many rounds. Rolnick et al. truncate theirs ("Experience Replay for Continual
Learning", arXiv 1811.11682). Tasks that were solved sometimes are taken: those that always or never were give
no advantage. The prior distribution is the learner's part: `grpo.GRPO` with ``kl`` > 0 holds the policy to
the base model.

The three kinds of `Recall` differ in the memory that they need (RQ4):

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
    """Return a replay source that draws random tasks from memory that were solved sometimes but not always."""
    return lambda rng, count, round, step: [episode.task for episode in memory.replay(rng, count)]


def alike(memory: Memory, fresh: Sampler) -> Recall:
    """Return a replay source that retrieves the most similar solved task for each ``fresh`` one, without repeats."""

    def recall(rng: np.random.Generator, count: int, round: int, step: int) -> list[Task]:
        queries = fresh.sample(count, round, step) if count else []
        similar = [episode.task for task in queries for episode in memory.similar(task, 1)]
        return list({task.prompt: task for task in similar}.values())

    return recall


def renewed(counts: Mapping[Cell, Counts], seed: int) -> Recall:
    """Return a replay source that generates new tasks of all skills in ``counts``, at a curriculum's levels."""
    skills = sorted({skill for skill, _ in counts})
    curriculum = Curriculum(skills, counts, seed ^ _TAG) if skills else None
    return lambda rng, count, round, step: curriculum.sample(count, round, step) if curriculum else []


class ReplaySampler:
    """A `tasks.Sampler` that takes about ``share`` of every batch from ``recall`` and the rest from ``fresh``.

    The number replayed is share x n, rounded stochastically; fewer while the memory has too few tasks. The
    memory must not be written between two calls that are to agree, as within a round.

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
        """Sample ``n`` tasks, the replayed ones last. Held-out and excluded prompts in the memory are skipped."""
        rng = np.random.default_rng([self.seed, _TAG, round, step])
        wanted = min(n, int(self.share * n + rng.random()))
        tasks = self.recall(rng, wanted, round, step)
        replayed = []
        for task in tasks:
            skill = get_skill(task.skill)
            if not is_held_out(skill, task.prompt) and task.prompt not in self.exclude:
                replayed.append(skill.restore_example(task) if isinstance(skill, PromptAnswer) else task)
        return self.fresh.sample(n - len(replayed), round, step) + replayed
