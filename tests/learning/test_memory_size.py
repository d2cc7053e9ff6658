"""A memory of 1,000,000 episodes: a round's lookups scan no table, and it still says what brute force says."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import numpy as np
import pytest

from symphony_fl.learning.memory.episodes import Episode
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.tasks.curriculum import Curriculum
from symphony_fl.toy.symbolic import SYMBOLIC

EPISODES, A_ROUND, GROUP = 1_000_000, 4_000, 8
PROMPTS = 16  # tasks of a step, each with two examples out of memory; the step replays four
SKILLS = [skill.name for skill in SYMBOLIC]


def _fill(memory: Memory) -> None:
    """Groups of 8 attempts at tasks of all ten skills; half of the groups mixed."""
    rng = np.random.default_rng(0)
    for round in range(1, EPISODES // A_ROUND + 1):
        tasks = [get_skill(SKILLS[i]).generate(rng) for i in rng.integers(len(SKILLS), size=A_ROUND // GROUP)]
        chances = rng.choice([0.0, 0.3, 0.7, 1.0], size=len(tasks))
        rewards = (rng.random((GROUP, len(tasks))) < chances).astype(float)
        memory.record(
            round,
            [
                Episode(task, task.answer if reward else "?", reward, f"{round:064x}", round)
                for group in rewards.tolist()
                for task, reward in zip(tasks, group, strict=True)
            ],
        )


def _count_instructions(memory: Memory, round: int) -> int:
    """Return the number of SQLite instructions in a round's lookups."""
    executed = []
    memory._database.set_progress_handler(lambda: executed.append(1), 1)
    counts = memory.counts(0.8)
    replayed = memory.replay(np.random.default_rng(round), 4)
    examples = [memory.similar(task, 2) for task in Curriculum(SKILLS, counts, 0).sample(PROMPTS, round, 0)]
    memory._database.set_progress_handler(None, 0)
    assert len(replayed) == 4 and sum(map(len, examples)) > PROMPTS
    return len(executed)


@pytest.mark.slow
def test_a_million_episodes(tmp_path: Path) -> None:
    path = tmp_path / "memory.sqlite"
    memory = Memory(path, capacity=EPISODES)
    _fill(memory)
    assert len(memory) == EPISODES
    for round in range(5):
        memory.close()
        memory = Memory(path, capacity=EPISODES)
        assert 0 < _count_instructions(memory, round) < EPISODES / 2  # a scan takes several per episode
    _evict_a_round(memory)
    memory.close()


def _evict_a_round(memory: Memory) -> None:
    """One more round and the eviction it calls for; the counters still agree with a scan."""
    newest = memory.newest() + 1
    task = get_skill("sort").generate(np.random.default_rng(1), 3)
    memory.record(newest, [Episode(task, "?", 0.0, "00", newest)] * A_ROUND)
    memory.rewind(newest)
    assert len(memory) == EPISODES
    database = sqlite3.connect(memory.path)
    scanned = database.execute("SELECT cell, count(*) FROM episode GROUP BY cell ORDER BY cell").fetchall()
    assert scanned == database.execute("SELECT id, episodes FROM cell ORDER BY id").fetchall()
    database.close()
