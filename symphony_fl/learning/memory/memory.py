"""The episodic memory M_i of section 5.1: an agent's attempts, their rewards and the adapters that made them.

It is one SQLite file, whose tables are described in `schema.py`.

Writing. Each round is one atomic transaction, with SQLite's write-ahead log and full synchronisation. An
agent calls ``rewind`` with its last committed round on opening, reads while it trains, calls
``record(round, ...)``, and then commits its state directory. A crash between the last two leaves an extra
round, which the next ``rewind`` deletes.

Eviction. ``rewind`` evicts down to ``capacity``, always taking the oldest episode of the largest cell. A cell
therefore never loses its newest ``capacity // cells`` episodes, however many the other cells add. Eviction
happens before a round reads, not while it records, so a repeated round reads the same data. Until the next
``rewind`` the memory can exceed its capacity, and then rejects further rounds.

Eviction does not change the tally, so an agent's measured ability does not depend on which texts were
dropped.
"""

from __future__ import annotations

import sqlite3
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import numpy as np

from symphony_fl.learning.memory.episodes import LOTS, Cell, Counts, Episode, lot, tally
from symphony_fl.learning.memory.retrieval import TextIndex
from symphony_fl.learning.memory.schema import FORMAT, SCHEMA
from symphony_fl.learning.skills.base import Task

_EPISODES = """
SELECT cell.skill, task.prompt, task.answer, cell.difficulty, task.origin, attempt, reward, lower(hex(policy)), round
FROM episode JOIN task ON task.id = episode.task JOIN cell ON cell.id = task.cell
WHERE episode.id = (SELECT max(id) FROM episode WHERE task = ? AND solved = 1)
"""


class MemoryFileError(RuntimeError):
    """A memory file cannot be opened or is not ready for writing. The message names the file and the cause."""


class Memory:
    """A connection to an agent's episodic memory, for one process at a time (the state directory is locked).

    Parameters
    ----------
    path : the file, created if missing. SQLite adds ``-wal`` and ``-shm`` files while it is open.
    capacity : number of episodes retained by `rewind`.
    window : number of recent rounds covered by `counts`.
    searched : number of newest solved tasks per difficulty that `similar` searches.

    Raises
    ------
    ValueError
        A parameter is below 1.
    MemoryFileError
        The file is not a memory, has another format, or is corrupt in the parts read on opening. Later
        corruption and a full disk raise ``sqlite3.DatabaseError``.
    """

    def __init__(self, path: Path, *, capacity: int, window: int = 20, searched: int = 16) -> None:
        for name, value in (("capacity", capacity), ("window", window), ("searched", searched)):
            if value < 1:
                raise ValueError(f"{name} = {value}: must be at least 1")
        self.path = path
        self.capacity = capacity
        self.window = window
        self.searched = searched
        self._indices: dict[str, tuple[TextIndex, list[tuple[int, str]]]] = {}
        self._database = sqlite3.connect(path, isolation_level=None)  # transactions are begun explicitly
        try:
            self._open()
        except sqlite3.DatabaseError as error:
            self._database.close()
            raise MemoryFileError(f"{path}: cannot be opened as an episode memory ({error})") from None
        except MemoryFileError:
            self._database.close()
            raise

    def close(self) -> None:
        self._forget_indices()
        self._database.close()

    def __len__(self) -> int:
        """Return the number of episodes."""
        return self._query_int("SELECT coalesce(sum(episodes), 0) FROM cell")

    def newest(self) -> int:
        """Return the newest recorded round, or 0 if there is none."""
        return self._query_int("SELECT coalesce(max(round), 0) FROM tally")

    def figures(self) -> dict[str, float]:
        """Return the numbers of episodes and of distinct tasks, by metric name."""
        tasks = self._query_int("SELECT count(*) FROM task")
        return {"memory/episodes": float(len(self)), "memory/tasks": float(tasks)}

    def record(self, round: int, episodes: Sequence[Episode]) -> None:
        """Store a round's episodes atomically.

        Raises
        ------
        ValueError
            The round is not newer than all recorded ones, or an episode belongs to another round.
        MemoryFileError
            The memory exceeds its capacity, because `rewind` was not called after the round that filled it.
        """
        other_rounds = sorted({episode.round for episode in episodes} - {round})
        if other_rounds:
            raise ValueError(f"round = {round}: some episodes belong to round {other_rounds[0]}")
        newest = self.newest()
        size = len(self)
        if round <= newest:
            raise ValueError(
                f"round = {round}: must be above {newest}, the newest recorded; rewind to repeat it"
            )
        if size > self.capacity:
            raise MemoryFileError(
                f"{self.path}: {size} episodes exceed the capacity of {self.capacity}; "
                f"call rewind({newest}) to evict the excess"
            )
        with self._transaction():
            ids = {task: self._insert_task(task) for task in dict.fromkeys(one.task for one in episodes)}
            self._database.executemany(
                "INSERT INTO episode VALUES (NULL, ?, ?, ?, ?, ?, ?, ?)",
                ((*ids[one.task], round, *_to_result_columns(one)) for one in episodes),
            )
            for cell, counts in sorted(tally(episodes).items()):
                self._database.execute(
                    "INSERT INTO tally VALUES (?, ?, ?, ?, ?, ?, ?)", (round, *cell, *counts)
                )

    def rewind(self, round: int) -> None:
        """Delete everything newer than ``round``, the last committed one, and evict down to the capacity.

        Evicted episodes are not restored. With one call before every round, this matters only when rewinding
        several rounds, which an agent never does.
        """
        with self._transaction():
            self._database.execute("DELETE FROM episode WHERE round > ?", (round,))
            self._database.execute("DELETE FROM tally WHERE round > ?", (round,))
            self._database.execute("DELETE FROM tally WHERE round <= ?", (self.newest() - self.window,))
            sizes = dict(self._database.execute("SELECT id, episodes FROM cell ORDER BY id"))
            for cell, excess in evictions(sizes, self.capacity).items():
                self._database.execute(
                    "DELETE FROM episode WHERE id IN (SELECT id FROM episode WHERE cell = ? ORDER BY id LIMIT ?)",
                    (cell, excess),
                )

    def counts(self, discount: float = 1.0) -> dict[Cell, Counts]:
        """Sum attempt counts per (skill, difficulty) over the last ``window`` rounds, weighted by ``discount ** age``.

        The newest recorded round has age 0. Cells without an attempt in the window are absent.

        Raises
        ------
        ValueError
            ``discount`` is outside (0, 1].
        """
        if not 0 < discount <= 1:
            raise ValueError(f"discount = {discount}: must be above 0 and at most 1")
        newest = self.newest()
        rows = self._database.execute(
            "SELECT round, skill, difficulty, attempts, solved, groups, mixed FROM tally WHERE round > ?",
            (newest - self.window,),
        )
        sums: dict[Cell, np.ndarray] = defaultdict(lambda: np.zeros(len(Counts._fields)))
        for round, skill, difficulty, *counted in rows:
            sums[skill, difficulty] += discount ** (newest - round) * np.array(counted)
        return {cell: Counts(*counts.tolist()) for cell, counts in sums.items()}

    def similar(self, task: Task, count: int) -> list[Episode]:
        """Return up to ``count`` solved episodes of the task's skill as examples, most similar first.

        Tasks with the same prompt are excluded, because they would reveal the answer. See
        `retrieval.TextIndex`.

        Raises
        ------
        ValueError
            ``count`` is negative.
        """
        _check_count(count)
        if task.skill not in self._indices:
            solved = self._list_newest_solved(task.skill)
            self._indices[task.skill] = TextIndex([prompt for _, prompt in solved]), solved
        index, solved = self._indices[task.skill]
        same = sum(prompt == task.prompt for _, prompt in solved)  # one prompt can be stored with two origins
        matches = index.search(task.prompt, count + same)
        return [
            self._load_solved_episode(solved[match][0])
            for match in matches
            if solved[match][1] != task.prompt
        ][:count]

    def replay(self, rng: np.random.Generator, count: int) -> list[Episode]:
        """Sample up to ``count`` tasks with mixed results, and return each one's newest successful episode.

        Tasks are taken in the order of their prompt hashes (`lot`) from a random start, wrapping around. This
        samples without replacement at the cost of an index lookup.

        Raises
        ------
        ValueError
            ``count`` is negative.
        """
        _check_count(count)
        start = int(rng.integers(LOTS))
        sometimes = "SELECT id FROM task WHERE solved > 0 AND solved < attempts AND"
        above = self._database.execute(f"{sometimes} lot >= ? ORDER BY lot, id LIMIT ?", (start, count))
        tasks = [task for (task,) in above]
        below = self._database.execute(
            f"{sometimes} lot < ? ORDER BY lot, id LIMIT ?", (start, count - len(tasks))
        )
        tasks += [task for (task,) in below]
        return [self._load_solved_episode(task) for task in tasks]

    def _open(self) -> None:
        """Configure the connection and create the schema in a new file. Raise `MemoryFileError` for another format."""
        self._database.execute("PRAGMA journal_mode = WAL")
        self._database.execute("PRAGMA synchronous = FULL")
        version = self._query_int("PRAGMA user_version")
        if version == 0 and self._query_int("SELECT count(*) FROM sqlite_master") == 0:
            self._database.executescript(f"BEGIN IMMEDIATE; {SCHEMA} COMMIT;")
        elif version != FORMAT:
            raise MemoryFileError(f"{self.path}: format {version}, this version reads {FORMAT}")

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """Run a block in one transaction, and invalidate the search indices."""
        self._forget_indices()
        self._database.execute("BEGIN IMMEDIATE")
        try:
            yield
            self._database.execute("COMMIT")
        except BaseException:
            if self._database.in_transaction:  # a full disk may have rolled it back already
                self._database.execute("ROLLBACK")
            raise

    def _insert_task(self, task: Task) -> tuple[int, int]:
        """Return the ids of a task and of its cell, inserting either if it is new."""
        execute = self._database.execute
        execute(
            "INSERT INTO cell VALUES (NULL, ?, ?, 0) ON CONFLICT DO NOTHING", (task.skill, task.difficulty)
        )
        cell = self._query_int(
            "SELECT id FROM cell WHERE skill = ? AND difficulty = ?", task.skill, task.difficulty
        )
        key = (cell, task.prompt, task.answer, task.origin)
        execute(
            "INSERT INTO task VALUES (NULL, ?, ?, ?, ?, ?, 0, 0) ON CONFLICT DO NOTHING", (*key, lot(task))
        )
        task_id = self._query_int(
            "SELECT id FROM task WHERE cell = ? AND prompt = ? AND answer = ? AND origin = ?", *key
        )
        return task_id, cell

    def _list_newest_solved(self, skill: str) -> list[tuple[int, str]]:
        """Return (id, prompt) of a skill's newest solved tasks at each difficulty."""
        cells = self._database.execute(
            "SELECT id FROM cell WHERE skill = ? ORDER BY difficulty", (skill,)
        ).fetchall()
        query = "SELECT id, prompt FROM task WHERE cell = ? AND solved > 0 ORDER BY id DESC LIMIT ?"
        return [row for (cell,) in cells for row in self._database.execute(query, (cell, self.searched))]

    def _load_solved_episode(self, task: int) -> Episode:
        """Return the newest successful episode of a solved task."""
        row = self._database.execute(_EPISODES, (task,)).fetchone()
        return Episode(Task(*row[:5]), *row[5:])

    def _query_int(self, query: str, *values: str | int) -> int:
        """Run an SQL query with `values` as its parameters, and return the first column of its first row."""
        return int(self._database.execute(query, values).fetchone()[0])

    def _forget_indices(self) -> None:
        """Close and drop the cached search indices, which `similar` rebuilds on demand."""
        for index, _ in self._indices.values():
            index.close()
        self._indices.clear()


def _to_result_columns(episode: Episode) -> tuple[str, float, int, bytes]:
    """Return the `episode` table's last columns: completion, reward, solved flag and adapter digest."""
    return episode.attempt, episode.reward, int(episode.solved), bytes.fromhex(episode.policy)


def _check_count(count: int) -> None:
    """Raise ValueError if a row limit is negative."""
    if count < 0:  # SQLite would treat it as no limit
        raise ValueError(f"count = {count}: must be at least 0")


def evictions(sizes: Mapping[int, int], capacity: int) -> dict[int, int]:
    """Return the episodes to evict per cell id, trimming the largest cell until the total fits ``capacity``.

    ``sizes`` holds the episode count of each (skill, difficulty) cell. Among cells of equal size, the last loses
    first. Cells that lose nothing are omitted.
    """
    level = max(sizes.values(), default=0)
    budget = capacity
    for left, size in zip(range(len(sizes), 0, -1), sorted(sizes.values()), strict=True):
        if size * left > budget:  # trim this cell and all larger ones to one level
            level = budget // left
            budget -= level * left
            break
        budget -= size
    evicted = {}
    for cell, size in sizes.items():
        if size > level:
            retained = level + int(budget > 0)
            budget -= int(budget > 0)
            evicted[cell] = size - retained
    return {cell: count for cell, count in evicted.items() if count > 0}
