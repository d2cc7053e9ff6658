"""Training, test and per-agent subsets of a user's rows, cached per process.

One process serves many agents and rounds, so files are read and partitioned once. A changed file is read again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, lru_cache, partial
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.data.ambiguity import check_unambiguous
from symphony_fl.data.examples import Example, Examples, RoleCheck, load_examples
from symphony_fl.data.independent_rows import PublicForm
from symphony_fl.data.partitions import partition_rows
from symphony_fl.data.tables import DataError, Table, list_data_files, read_table
from symphony_fl.learning.skills.answers import check_answer
from symphony_fl.learning.skills.base import RESERVED_ONE_IN
from symphony_fl.learning.skills.datasets.canaries import plant_canaries

LENGTH_LEVELS = (32, 64, 128, 256, 512, 1024, 2048)
"""Input lengths, in characters, that separate the levels of rows without labels."""

Stamp = tuple[tuple[int, int], ...]

_CACHED = 16
_loaded: dict[tuple[RowSource, Stamp, object], RowSet] = {}


@dataclass(frozen=True)
class RowSource:
    """A dataset and the settings that turn its rows into examples."""

    path: str
    split: str
    config: str
    prompt: str
    answer: str
    template: str
    metric: str
    deduplicate: bool
    layout: str = "plain"
    labels: tuple[str, ...] = ()
    every_reply: bool = True
    check_roles: RoleCheck | None = None
    canaries: int = 0
    protected: PublicForm | None = None
    label_map: tuple[str, ...] = ()

    def read_table(self, progress: Callable[[str], None] | None = None) -> Table:
        """Read the dataset's rows. Raises DataError."""
        table = read_table(self.path, split=self.split, config=self.config, progress=progress)
        if self.protected is not None:
            check_unambiguous(self.path, self.split, self.config)
        return table


@dataclass(frozen=True)
class Partition:
    """A division of rows among `agents`. `column` is empty for the answer."""

    method: str = "none"
    column: str = ""
    concentration: float = 0.5
    agents: int = 1
    seed: int = 0


class RowSet:
    """Examples that can be looked up by prompt. `decoys` holds each canary's other answer, by row number."""

    def __init__(self, examples: Examples) -> None:
        self.examples = examples
        self.decoys: dict[int, str] = {}

    @cached_property
    def _order(self) -> np.ndarray:
        """The example indices sorted by prompt hash."""
        return np.argsort(self.examples.hashes, kind="stable")

    @cached_property
    def reserved(self) -> np.ndarray:
        """Whether each example is held out where there is no test data.

        If the hash selects none of a small file's rows, layout `auto` takes the tenth with the lowest hashes.
        """
        reserved: np.ndarray = self.examples.hashes % RESERVED_ONE_IN == 0
        if not reserved.any() and self.examples.columns.layout is not None:
            reserved[self._order[: len(reserved) // RESERVED_ONE_IN]] = True
        return reserved

    def find(self, prompt: str) -> Example | None:
        """Return the first example with this prompt, or None."""
        index = self.find_index(hash_prompt(prompt))
        return example if index is not None and (example := self.examples[index]).prompt == prompt else None

    def find_index(self, prompt_hash: int) -> int | None:
        """Return the index of the first example with this `hash_prompt`, or None."""
        position = int(
            np.searchsorted(self.examples.hashes, np.uint64(max(0, prompt_hash)), sorter=self._order)
        )
        index = int(self._order[min(position, len(self.examples) - 1)])
        return index if int(self.examples.hashes[index]) == prompt_hash else None

    def list_values(self, column: str) -> list[str]:
        """Return each example's value in a column as text, or its first answer if `column` is empty."""
        if column:
            return [str(value) for value in self.examples.column(column)]
        if not self.examples.answer_column:
            return [""] * len(self.examples)
        return [answer.strip() for answer in self.examples.first_answers()]


def hash_prompt(prompt: str) -> int:
    """Return the first 8 bytes of a prompt's SHA-256 as a big-endian integer, as in `Examples.hashes`."""
    return int.from_bytes(hashlib.sha256(prompt.encode()).digest()[:8], "big")


def read_stamp(source: str) -> Stamp:
    """Return the modification time (ns) and size of a file, or of a folder's children and nested data files.

    A missing path, such as a hub name, gives an empty tuple.
    """
    path = Path(source).expanduser()
    files = sorted({*path.iterdir(), *map(path.joinpath, list_data_files(path))}) if path.is_dir() else [path]
    return tuple((file.stat().st_mtime_ns, file.stat().st_size) for file in files if file.exists())


def load_row_set(
    source: RowSource, progress: Callable[[str], None] | None = None, read: Callable[[str], Any] | None = None
) -> RowSet:
    """Read a source, unless this process has read it since its last change. Raises DataError."""
    key = source, read_stamp(source.path), read
    if key not in _loaded:
        needs_answers = source.metric != "reward"
        table = Table(source.path)
        if (rows := read(str(Path(source.path).expanduser())) if read else None) is not None:
            table.extend(enumerate(rows, start=1))
        else:
            table = source.read_table(progress)
        load = partial(
            load_examples,
            prompt=source.prompt,
            answer=source.answer,
            template=source.template,
            require_answer=needs_answers,
            deduplicate=source.deduplicate,
            use_layout=source.layout == "auto",
            every_reply=source.every_reply,
            multilabel=source.metric == "set",
            labels=source.labels,
            label_map=source.label_map,
            check_roles=source.check_roles,
            check_answer=partial(check_answer, source.metric) if needs_answers else None,
            progress=progress,
            protected=source.protected,
        )
        if len(_loaded) == _CACHED:
            del _loaded[next(iter(_loaded))]
        decoys = {}
        if source.canaries:
            is_protected = source.protected is not None
            decoys = plant_canaries(table, load, source.canaries, source.labels, is_protected=is_protected)
        _loaded[key] = RowSet(load(table))
        _loaded[key].decoys = decoys
    return _loaded[key]


@lru_cache(maxsize=_CACHED)
def select_validation_rows(rows: RowSet, test: RowSet | None, count: int) -> np.ndarray:
    """Return the indices of the `count` rows with the lowest prompt hashes among those that are not held out.

    At most a tenth of those rows is taken, and no seed has any influence.
    """
    trainable = _find_trainable(rows, test)
    order = np.argsort(rows.examples.hashes[trainable], kind="stable")
    indices: np.ndarray = trainable[order[: min(count, len(trainable) // RESERVED_ONE_IN)]]
    return indices


def _find_trainable(rows: RowSet, test: RowSet | None) -> np.ndarray:
    """Return the indices of the rows whose prompt is not in `test` or, without test data, in the reserved tenth."""
    held_out = rows.reserved if test is None else np.isin(rows.examples.hashes, test.examples.hashes)
    return np.flatnonzero(~held_out)


@lru_cache(maxsize=_CACHED)
def split_rows(
    rows: RowSet, test: RowSet | None, partition: Partition, excluded: frozenset[int] = frozenset()
) -> list[np.ndarray]:
    """Return the indices of the trainable rows: one array per agent, or a single one without a partition.

    A row is not trainable if its prompt is in `test` or, without test data, in the reserved tenth, or if its hash is
    in `excluded`. Raises DataError if no row remains or the partition is impossible.
    """
    trainable = _find_trainable(rows, test)
    trainable = trainable[~np.isin(rows.examples.hashes[trainable], np.array(list(excluded), np.uint64))]
    if not len(trainable):
        raise DataError("every row is held out for evaluation; add rows that are not in the test data")
    if partition.method == "none":
        return [trainable]
    if partition.method != "iid" and not (partition.column or rows.examples.answer_column):
        raise DataError(f"a {partition.method} partition of rows without answers needs partition_by")
    values = rows.list_values(partition.column)
    # Canaries come last. They go to the auditor's peers in turn, since a partition by answer would bias its guesses.
    trainable, canaries = np.split(trainable, [len(trainable) - len(rows.decoys)])
    shares = partition_rows(
        [values[index] for index in trainable],
        partition.agents,
        partition.method,  # type: ignore[arg-type]
        concentration=partition.concentration,
        seed=partition.seed,
    )
    first, *others = (trainable[share] for share in shares)
    return [first, *(np.append(share, canaries[index :: len(others)]) for index, share in enumerate(others))]


@lru_cache(maxsize=_CACHED)
def assign_levels(rows: RowSet, labels: tuple[str, ...], template_length: int) -> np.ndarray:
    """Return the level of every row, from 1: the position of its answer in `labels`, or else its length class.

    Lengths exclude the template's `template_length` characters. Raises DataError for an answer outside `labels`.
    """
    if not labels:
        return np.searchsorted(LENGTH_LEVELS, rows.examples.lengths - template_length) + 1
    positions = {label.casefold(): level for level, label in enumerate(labels, start=1)}
    levels = np.array([positions.get(answer.casefold(), 0) for answer in rows.list_values("")])
    if not levels.all():
        example = rows.examples[int(levels.argmin())]
        raise DataError(f"row {example.number}: add its answer {list(example.answers)!r:.80} to labels")
    return levels
