"""Rows without answers: those of a training file whose answer is blank, and all rows of a separate file."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import numpy as np

from symphony_fl.data.examples import Examples, load_examples
from symphony_fl.data.names import normalize_name, select_names
from symphony_fl.data.partitions import partition_rows
from symphony_fl.data.tables import Table, read_table
from symphony_fl.data.templates import parse_template
from symphony_fl.data.text_files import check_size, read_lines
from symphony_fl.learning.skills.datasets.row_sets import Partition, RowSource, Stamp, read_stamp


@dataclass(frozen=True, eq=False)
class Unlabelled:
    """The examples of a file, and the `indices` of those that count as unlabelled."""

    examples: Examples
    indices: np.ndarray

    def has_column(self, name: str) -> bool:
        """Return whether the file has a column, in any spelling."""
        return bool(select_names(self.examples.column_names, normalize_name(name)))


def load_unlabelled(source: RowSource, *, only_blank: bool) -> Unlabelled:
    """Return a file's rows as unlabelled: all, or with `only_blank` those without an answer.

    The result is cached until the file changes. Raises DataError.
    """
    return _read_unlabelled(source, read_stamp(source.path), only_blank)


@lru_cache(maxsize=32)
def _read_unlabelled(source: RowSource, _: Stamp, only_blank: bool) -> Unlabelled:
    """Load the rows for `load_unlabelled`: all, or with `only_blank` those without an answer.

    The unused stamp only keys the cache.
    """
    table = _read_inputs(source)
    has_answers = only_blank or select_names(table.column_names, normalize_name(source.answer))
    examples = load_examples(
        table,
        prompt=source.prompt,
        answer=source.answer if has_answers else "",
        template=source.template,
        require_answer=False,
        compare_labels=False,
        use_layout=source.layout == "auto",
        every_reply=False,
        multilabel=source.metric == "set",
        check_roles=source.check_roles,
    )
    indices = np.flatnonzero([not (only_blank and answer) for answer in examples.first_answers()])
    return Unlabelled(examples, indices)


def _read_inputs(source: RowSource) -> Table:
    """Read a table. If the input is one column, a text file may hold one per line, and a lone column has any name."""
    fields = set(parse_template(source.template).fields if source.template else filter(None, [source.prompt]))
    name = fields.pop() if len(fields) == 1 else ""
    path = Path(source.path).expanduser()
    if name and path.suffix.lower() == ".txt" and path.is_file():
        check_size(path.stat().st_size, path)
        table = Table(source.path)
        lines = [line.strip() for line in read_lines(path)]
        if normalize_name(name) not in map(normalize_name, re.split(r"[,;|\t]", "".join(lines[:1]))):
            table.extend(
                (line_number, {name: line}) for line_number, line in enumerate(lines, start=1) if line
            )
            return table
    table = read_table(source.path, split=source.split, config=source.config)
    if not name or len(table.column_names) != 1 or table.column_names == [name]:
        return table
    (text_column,) = table.column_names
    table.notes.append(f"Reading the column {text_column!r:.60} as {name!r}; its header is not a row")
    return table.map_rows(lambda row: {name: row.get(text_column)})


@lru_cache(maxsize=32)
def split_unlabelled(rows: Unlabelled, partition: Partition) -> list[np.ndarray]:
    """Return each agent's indices, by the partition's column if the file has it, or else at random."""
    if partition.agents == 1 or len(rows.indices) < partition.agents:
        return [rows.indices[agent :: partition.agents] for agent in range(partition.agents)]
    method = "iid"
    values = [""] * len(rows.indices)
    if partition.column and rows.has_column(partition.column):
        column = rows.examples.column(partition.column)
        values = [str(column[index] or "") for index in rows.indices]
        method = partition.method if any(values) else "iid"  # the answer column is blank
    shares = partition_rows(
        values, partition.agents, method, concentration=partition.concentration, seed=partition.seed
    )
    return [rows.indices[share] for share in shares]
