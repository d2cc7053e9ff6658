"""Small random variants of a database, on which two queries of different meaning are likely to differ.

After Zhong et al., "Semantic Evaluation for Text-to-SQL with Distilled Test Suites", arXiv 2010.02840. Instead of
distilling a suite in advance, variants are drawn for a pair of queries, with only the columns that they name. Cells are
real values, the queries' constants and their neighbours. Keys hold, and only columns with NULLs get any.
"""

from __future__ import annotations

import math
import random
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import Any

from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_catalogue import Entry, fold_name, quote, read_entry
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import SqlError, SqlLimits

Key = tuple[str, Sequence[str], str, Sequence[str | None]]
"""A foreign key: the child, its columns, the parent, and its columns or None for the primary key."""

_P_KEEP_CONSTANT = 0.85  # probability that a unique column holds a given constant of the query
_SIZES = (2, 4, 6, 9, 14)  # rows of a table
_SCANNED_ROWS = 2000
_PLACEHOLDERS: list[Cell] = [1, 2, 3]  # the values of an empty column
_DAY = re.compile(r"\d{4}-\d\d-\d\d")


@dataclass(eq=False)
class _Column:
    """A column's real `values`, and the `constants` at which a query's conditions on it change."""

    table: str
    name: str
    values: list[Cell]
    definition: str
    has_nulls: bool
    is_distinct: bool  # in the real rows
    is_unique: bool = False  # in the variants
    constants: list[Cell] = field(default_factory=list)


class Variants:
    """The variants of a database for some parsed queries."""

    def __init__(self, database: Database, trees: list[Any], limits: SqlLimits, keys: Sequence[Key]) -> None:
        from sqlglot import ErrorLevel, exp, parse_one

        self._database = database
        self._limits = limits
        self._entries: dict[str, Entry] = {}
        self._views: dict[str, str] = {}
        shared = set.intersection(
            *({fold_name(one.name) for one in tree.find_all(exp.Table)} for tree in trees)
        )
        with closing(database.connect()) as connection:
            for name in (fold_name(table.name) for tree in trees for table in tree.find_all(exp.Table)):
                if name in self._views:
                    continue
                if (entry := read_entry(connection, name)).view and name not in shared:
                    self._views[name] = entry.view  # the other query may read its tables
                    trees.append(parse_one(entry.view, read="sqlite", error_level=ErrorLevel.IGNORE))
                elif entry.columns:
                    self._entries[name] = entry
        nodes = [node for tree in trees for node in tree.walk()]
        names = {fold_name(node.name) for node in nodes if isinstance(node, exp.Identifier)}
        reads_all = any(node.args.get("method") or (node.key == "select" and node.is_star) for node in nodes)
        self._columns = {
            (table, fold_name(name)): column
            for table, entry in self._entries.items()
            for name in entry.columns
            if reads_all or fold_name(name) in names or name in entry.primary
            if (column := self._read_column(table, name))
        }
        self._keys = list(self._resolve_keys(keys))
        # Distinct names identify their rows, so that after a join GROUP BY name is as right as GROUP BY id.
        identifies = any(
            (node.key == "group" and len(self._entries) > 1) or (node.key == "select" and node.parent)
            for node in nodes
        )
        children = {column for owns, _ in self._keys for column in owns}
        for column in self._columns.values():
            is_name = identifies and isinstance(column.values[0], str) and column not in children
            is_target = (
                any(targets == [column] for _, targets in self._keys) or fold_name(column.name) == "id"
            )
            is_primary = self._entries[column.table].primary == [column.name]
            column.is_unique = is_primary or (column.is_distinct and (is_name or is_target))
        for node in nodes:
            if isinstance(node, exp.Predicate | exp.Nullif | exp.SetOperation):
                with suppress(SqlError):
                    self._add_constants(node)
        for owns, targets in self._keys:
            for own, target in zip(owns, targets, strict=True):
                target.constants += own.constants

    def write_script(self, seed: int) -> str:
        """Return the statements that create one variant."""
        rng = random.Random(seed)
        sizes = {table: rng.choice(_SIZES) for table in self._entries}
        cells = {one: _draw_cells(one, sizes[one.table], rng) for one in self._columns.values()}
        rows: dict[str, list[int]] = {}

        def fill(table: str) -> list[int]:
            """Point a table's foreign keys at its parents' rows, and return the rows that repeat no key."""
            if table in rows:
                return rows[table]
            rows[table] = list(range(sizes[table]))
            for owns, targets in (key for key in self._keys if key[0][0].table == table):
                parents = fill(targets[0].table)[: None if owns[0].is_unique else rng.choice(_SIZES)]
                for row, parent in enumerate(rng.choices(parents, k=sizes[table])):
                    for own, target in zip(owns, targets, strict=True):
                        cells[own][row] = None if cells[own][row] is None else cells[target][parent]
            primary = [
                one for one in cells if one.table == table and one.name in self._entries[table].primary
            ]
            for key in filter(
                None, [primary, *([one] for one in cells if one.table == table and one.is_unique)]
            ):
                rows[table] = list(
                    {tuple(cells[one][row] for one in key): row for row in rows[table]}.values()
                )
            return rows[table]

        lines = []
        for table in self._entries:
            columns = [one for one in cells if one.table == table]
            order = rng.sample(fill(table), len(fill(table)))
            values = "), (".join(
                ", ".join(_write(cells[one][row]) for one in columns) or "0" for row in order
            )
            lines.append(
                f"CREATE TABLE {quote(table)} ({', '.join(one.definition for one in columns) or '_'})"
            )
            lines.append(f"INSERT INTO {quote(table)} VALUES ({values})")
        return "\n;".join([*lines, *self._views.values()])

    def _read_cells(self, table: str, name: str, condition: str) -> list[Cell]:
        """Return a column's leading cells that meet a condition."""
        leading = f"SELECT {quote(name)} FROM {quote(table)} LIMIT {_SCANNED_ROWS}"
        sql = f"SELECT {quote(name)} FROM ({leading}) WHERE {condition} LIMIT 200"
        return [cell for (cell,) in self._database.query(sql, self._limits)]

    def _read_column(self, table: str, name: str) -> _Column | None:
        """Return a column with its real values, or None if it is hidden."""
        try:
            probe = f"SELECT {quote(name)} FROM {quote(table)} WHERE 0 UNION SELECT 'a' UNION SELECT 'A'"
            collation = "NOCASE" if len(self._database.query(probe, self._limits)) == 1 else "BINARY"
            cells = self._read_cells(table, name, f"ifnull(length({quote(name)}), 0) < 2000")
        except SqlError as error:
            if error.reason == "forbidden":
                return None
            cells = []
            collation = "BINARY"
        values: list[Cell] = [cell for cell in dict.fromkeys(cells) if cell is not None]
        types = set(map(type, values))
        if types == {str}:
            affinity = "TEXT"
        elif float in types:
            affinity = "REAL"
        else:
            affinity = "NUMERIC"
        definition = f"{quote(name)} {affinity} COLLATE {collation}"
        column = _Column(
            table, name, values or _PLACEHOLDERS, definition, None in cells, len(values) == len(cells)
        )
        if len(values) == 1:
            column.values += _list_neighbours(column, values[0])
        return column

    def _resolve_keys(self, keys: Sequence[Key]) -> Iterator[tuple[list[_Column], list[_Column]]]:
        """Yield the own and the target columns of the given and the declared keys that the queries can see."""
        entries = self._entries
        columns = self._columns
        declared = [
            (name, owns, parent, to) for name in entries for parent, owns, to in entries[name].foreign
        ]
        for child, owns, parent, targets in (*declared, *keys):
            with suppress(KeyError):
                names = list(filter(None, targets)) or entries[fold_name(parent)].primary
                if len(names) == len(owns):
                    yield (
                        [columns[fold_name(child), fold_name(name)] for name in owns],
                        [columns[fold_name(parent), fold_name(name)] for name in names],
                    )

    def _find_columns(self, node: Any) -> list[_Column]:
        """Return the columns that an expression, or a subquery's first output, may refer to."""
        from sqlglot import exp

        columns = []
        for one in (node.selects[0] if isinstance(node, exp.Query) else node).find_all(exp.Column):
            sources = node.root().find_all(exp.Table)
            tables = {
                fold_name(table.name)
                for table in sources
                if fold_name(table.alias_or_name) == fold_name(one.table)
            }
            named = [column for (_, name), column in self._columns.items() if name == fold_name(one.name)]
            columns += [column for column in named if column.table in tables] or named
        return columns

    def _add_constants(self, node: Any) -> None:
        """Give the columns of a comparison or a set operation the values that decide it."""
        from sqlglot import exp

        sides = [(side, self._find_columns(side)) for side in node.iter_expressions() if side.key != "count"]
        columns = list(dict.fromkeys(column for _, named in sides for column in named))
        if len(columns) > 1 and not any(len({*owns, *to} & {*columns}) > 1 for owns, to in self._keys):
            for column in columns:  # a join without a key needs common values
                column.constants += columns[0].values[:3]
        for side in (side for side, named in sides if columns and not named and not side.find(exp.Select)):
            constant = self._database.query(f"SELECT {side.sql('sqlite')}", self._limits)[0][0]
            is_like = node.key == "like"
            operand = next(side for side, named in sides if named).copy()
            for one in operand.find_all(exp.Column):
                one.set("table", None)
            for column in columns if constant is not None else ():
                matches: list[Cell] = []
                if is_like or operand.key != "column":  # only real cells can satisfy an arbitrary function
                    with suppress(SqlError):
                        condition = f"{operand.sql('sqlite')} {'LIKE' if is_like else '='} {_write(constant)}"
                        matches = self._read_cells(column.table, column.name, condition)[:3]
                near = _list_neighbours(column, constant)
                if is_like and not _DAY.match(str(column.values[0])):
                    parts = str(constant).split("%")
                    near = ["".join(parts), "x".join(parts), "x"] if parts[1:] or not matches else []
                elif matches and len(near) == 1:
                    near = []
                column.constants += matches + near + near[:1] * (4 if node.key == "eq" else 1)


def _list_neighbours(column: _Column, constant: Cell) -> list[Cell]:
    """Return a constant in the form of a column's values, followed by the values just below and above it."""
    sample = str(column.values[0])
    text = str(constant).rstrip("%-")
    with suppress(ValueError, OverflowError):
        if _DAY.match(sample):
            day = date.fromisoformat(text[:10] + "0000-01-01"[len(text) :])
            return [f"{day + timedelta(step)}{text[10:] or sample[10:]}" for step in (0, -1, 1)]
        if set(column.values) != {0, 1} and not isinstance(constant, bytes):
            is_whole = not any(isinstance(cell, float) and cell % 1 for cell in column.values)
            middle, step = (math.floor(float(text)), 1) if is_whole else (float(text), 0.5)
            numbers: list[Cell] = [middle, middle - step, middle + step]
            return [str(constant), *map(str, numbers[1:])] if isinstance(column.values[0], str) else numbers
    is_numeric = column.values != _PLACEHOLDERS and not any(
        isinstance(cell, str | bytes) for cell in column.values
    )
    return [] if is_numeric and isinstance(constant, str) else [constant]


def _draw_cells(column: _Column, size: int, rng: random.Random) -> list[Cell]:
    """Draw a column's cells from few or many of its values, and from its constants."""
    if column.is_unique:
        constants = [cell for cell in dict.fromkeys(column.constants) if rng.random() < _P_KEEP_CONSTANT]
        rng.shuffle(constants)
        real = rng.sample(column.values, min(size, len(column.values)))
        spare = map(str, range(size)) if isinstance(column.values[0], str) else range(size)
        return list(dict.fromkeys([*constants, *real, *spare]))[:size]
    real = rng.sample(column.values, min(rng.choice(_SIZES), len(column.values)))
    share = rng.choice((0.4, 0.7, 0.9)) if column.constants else 0.0
    nulls = rng.choice((0.0, 0.3)) * column.has_nulls
    pools = (column.constants if rng.random() < share else real for _ in range(size))
    return [None if rng.random() < nulls else rng.choice(pool) for pool in pools]


def _write(cell: Cell) -> str:
    """Return a cell as an SQL expression. Texts are in hexadecimal, since they may hold any bytes."""
    if isinstance(cell, str):
        return f"CAST(x'{cell.encode(errors='surrogateescape').hex()}' AS TEXT)"
    if isinstance(cell, bytes):
        return f"x'{cell.hex()}'"
    return "NULL" if cell is None else repr(cell).replace("inf", "9e999").replace("nan", "NULL")
