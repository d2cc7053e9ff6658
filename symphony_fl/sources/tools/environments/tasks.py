"""The tasks of an environment as rows.

A task is identified by its prompt. Rows without a prompt, or with mostly the same one, differ only through `reset`.
They are identified by their place in the file, and their messages move to the column `MESSAGES`. Protected rows
keep any prompt, and are otherwise identified by their cells, since a place depends on other rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache, partial
from itertools import cycle, islice
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.data.columns import PROMPT_NAMES
from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import Examples, load_examples
from symphony_fl.data.independent_rows import PublicForm
from symphony_fl.data.names import select_names
from symphony_fl.data.tables import Table
from symphony_fl.data.units import hash_row
from symphony_fl.data.values import is_conversation
from symphony_fl.learning.skills.answers import check_answer
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, Stamp
from symphony_fl.sources.tools.environments.logs import split_logs
from symphony_fl.tools.arguments import get_cell
from symphony_fl.tools.tool import ToolkitError
from symphony_fl.tools.toolkit import ROUTE, Toolkit

IDENTITY = "_task"
MESSAGES = "_messages"
KIND_COLUMNS = (ROUTE, "kind", "level")
MAX_KINDS = 64

Cell = tuple[tuple[str, Any], ...]
"""The values of some of `KIND_COLUMNS`."""


def name_kind(row: Mapping[str, Any]) -> str:
    """Return a row's kind of task, such as "refund/2"; empty if it has none of `KIND_COLUMNS`."""
    return "/".join(str(cell) for name in KIND_COLUMNS if (cell := get_cell(row, name)) is not None)


def list_cells(toolkit: Toolkit) -> tuple[Cell, ...]:
    """Return the combinations of environment, `kinds` and `levels` that a toolkit declares. Raises ToolkitError."""
    cells: list[Cell] = []
    for name, instance in toolkit.samples.items():
        kinds = getattr(instance, "kinds", [None])
        levels = getattr(instance, "levels", [None])
        levels = range(1, levels + 1) if isinstance(levels, int) else levels
        for key, values in (("kinds", kinds), ("levels", levels)):
            is_list = isinstance(values, list | tuple | range) and 0 < len(values) <= MAX_KINDS
            if not is_list or not all(isinstance(value, str | int | None) for value in values):
                raise ToolkitError(f"--env {toolkit.env}: {key} must list 1 to {MAX_KINDS} names or integers")
        cells += [
            tuple(
                pair
                for pair in zip(KIND_COLUMNS, (name or None, kind, level), strict=True)
                if pair[1] is not None
            )
            for kind in kinds
            for level in levels
        ]
    return tuple(cells)


@lru_cache(maxsize=4)
def generate_rows(cells: tuple[Cell, ...], count: int) -> RowSet:
    """Return `count` rows that take the cells in turn, each with its own `seed`."""
    rows = (dict(cell, seed=seed) for seed, cell in enumerate(islice(cycle(cells), count)))
    return RowSet(_identify("generated", ((row["seed"] + 1, row) for row in rows), ""))


@lru_cache(maxsize=16)
def read_rows(source: RowSource, stamp: Stamp, is_plain: bool = False) -> RowSet:
    """Read rows once per version of their file. Only a column with a usual name becomes the prompt unasked."""
    table = source.read_table()
    if not (is_plain or source.template):
        by_calls = source.metric == "tool_calls"
        table = split_logs(
            table, source.prompt, answers_by_calls=by_calls, is_protected=source.protected is not None
        )
    needs_answers = source.metric != "reward"
    if not _has_prompts(source, table):
        numbered = zip(table.numbers, table, strict=True)
        return RowSet(_identify(table.source, numbered, source.answer, source.protected))
    examples = load_examples(
        table,
        prompt=source.prompt,
        answer=source.answer,
        template=source.template,
        require_answer=needs_answers,
        deduplicate=False,
        use_layout=source.layout == "auto",
        every_reply=False,
        check_answer=partial(check_answer, source.metric) if needs_answers else None,
        check_roles=source.check_roles,
        protected=source.protected,
    )
    if source.protected is None and 2 * len(np.unique(examples.hashes)) <= len(examples):
        rows = (
            (
                one.number,
                one.columns | {MESSAGES: list(one.messages) or [{"role": "user", "content": one.prompt}]},
            )
            for one in examples
        )
        skipped = examples.skipped
        examples = _identify(table.source, rows, examples.answer_column)
        examples.skipped = skipped
    elif source.deduplicate and is_plain:
        examples.drop_duplicates()
    elif source.deduplicate:  # the same request is another task in another state
        examples.drop_duplicates([hash_row(examples.get_row(index)) for index in range(len(examples))])
    examples.unused_columns = []  # `reset` and the rewards may read them all
    return RowSet(examples)


def _has_prompts(source: RowSource, table: Table) -> bool:
    """Return whether the rows have a prompt. Raises DataError if protected rows differ in that."""
    if source.prompt or source.template:
        return True
    if not len(table):
        return False
    if source.protected is None:
        return _has_prompt(dict.fromkeys(table.column_names) | table[0])
    flags = list(map(_has_prompt, table))
    if any(flags) and not all(flags):
        where = table.locate(table.numbers[flags.index(False)])
        raise DataError(
            f"{table.source}, {where}: has no prompt, unlike other rows; name its column with --prompt"
        )
    return flags[0]


def _has_prompt(row: Mapping[str, Any]) -> bool:
    """Return whether a row has messages, or a column with a prompt's usual name."""
    return bool(select_names(row, *PROMPT_NAMES)) or any(map(is_conversation, row.values()))


def _identify(
    source: str, rows: Iterable[tuple[int, dict[str, Any]]], answer: str, protected: PublicForm | None = None
) -> Examples:
    """Return numbered rows as examples whose prompts only name them."""

    def add_identity(number: int, row: dict[str, Any]) -> dict[str, Any]:
        place = f"{Path(source).name}, {number}" if protected is None else hash_row(row)
        blank = [{"role": "user", "content": ""}]
        return {MESSAGES: blank} | row | {IDENTITY: f"{name_kind(row)} ({place})".strip()}

    table = Table(source)
    table.extend((number, add_identity(number, row)) for number, row in rows)
    options = {"require_answer": False, "deduplicate": False, "use_layout": False, "compare_labels": False}
    examples = load_examples(table, prompt=IDENTITY, answer=answer, protected=protected, **options)  # type: ignore[arg-type]
    examples.unused_columns = []
    return examples
