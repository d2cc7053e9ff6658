"""Rows without answers: those of a training file whose answer is blank, and all rows of a separate file."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

import numpy as np

from symphony_fl.data.examples import Examples, load_examples
from symphony_fl.data.names import normalize_name, select_names
from symphony_fl.data.partitions import partition_rows
from symphony_fl.data.tables import Table, read_table
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.skills.datasets.row_sets import Partition, RowSource, Stamp, read_stamp


@dataclass(frozen=True, eq=False)
class Unlabelled:
    """The examples of a file, and the `indices` of those that count as unlabelled."""

    path: str
    examples: Examples
    indices: np.ndarray

    def has_column(self, name: str) -> bool:
        """Return whether the file has a column, in any spelling."""
        return bool(select_names(self.examples.column_names, normalize_name(name)))


def load_unlabelled(source: RowSource, *, only_blank: bool) -> Unlabelled:
    """Read a file, unless this process has read it since its last change. Raises DataError."""
    return _read_unlabelled(source, read_stamp(source.path), only_blank)


@lru_cache(maxsize=32)
def _read_unlabelled(source: RowSource, _: Stamp, only_blank: bool) -> Unlabelled:
    table = _rename_only_column(read_table(source.path, split=source.split, config=source.config), source)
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
    return Unlabelled(source.path, examples, indices)


def _rename_only_column(table: Table, source: RowSource) -> Table:
    """Give a file's only column the name of the training data's input."""
    fields = set(parse_template(source.template).fields if source.template else filter(None, [source.prompt]))
    if len(table.column_names) != 1 or len(fields) != 1:
        return table
    (own,), (name,) = table.column_names, fields
    return table if own == name else table.map_rows(lambda row: {name: row.get(own)})


@lru_cache(maxsize=32)
def split_unlabelled(rows: Unlabelled, partition: Partition) -> list[np.ndarray]:
    """Return each agent's indices, by the partition's column if the file has it, or else at random."""
    if partition.agents == 1 or len(rows.indices) < partition.agents:
        return [rows.indices[agent :: partition.agents] for agent in range(partition.agents)]
    method, values = "iid", [""] * len(rows.indices)
    if partition.column and rows.has_column(partition.column):
        column = rows.examples.column(partition.column)
        method, values = partition.method, [str(column[index]) for index in rows.indices]
    shares = partition_rows(
        values, partition.agents, method, concentration=partition.concentration, seed=partition.seed
    )
    return [rows.indices[share] for share in shares]
