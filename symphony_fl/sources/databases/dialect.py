"""Translation of an SQLite query into one with the same result on PostgreSQL.

sqlglot translates the syntax. Each table becomes a subquery that gives its visible columns as the snapshot holds them,
with dates as text and booleans as numbers, so the server sees no name that the schema lacks. Enums, intervals and
the other `NATIVE_TYPES` keep their type, except where a query treats them as text.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import lru_cache
from typing import Any, ClassVar

from sqlglot import ErrorLevel, exp, parse_one
from sqlglot.dialects.sqlite import SQLite
from sqlglot.errors import SqlglotError
from sqlglot.optimizer.qualify import qualify
from sqlglot.optimizer.scope import traverse_scope

from symphony_fl.errors import get_first_line
from symphony_fl.learning.executors.sql_catalogue import fold_name, quote
from symphony_fl.learning.executors.sql_functions import FUNCTIONS
from symphony_fl.learning.executors.sql_guard import SqlError, SqlLimits
from symphony_fl.sources.databases.postgres import NATIVE_TYPES, read_tables
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.snapshots import read_manifest
from symphony_fl.sources.databases.tables import Column

_DATES = {
    "date": "%Y-%m-%d",
    "time": "%H:%M:%S",
    "datetime": "%Y-%m-%d %H:%M:%S",
    "julianday": "%J",
    "unixepoch": "%s",
    "strftime": "",
}
_FIELDS = {"%Y": "YYYY", "%m": "MM", "%d": "DD", "%H": "HH24", "%M": "MI", "%S": "SS", "%j": "DDD"}
_NUMBERS = {
    "%J": "(EXTRACT(epoch FROM :a) / 86400 + 2440587.5)",
    "%s": "CAST(EXTRACT(epoch FROM :a) AS bigint)",
    "%w": "CAST(EXTRACT(dow FROM :a) AS text)",
}


class _Verbatim(SQLite):
    """SQLite, with the arguments of date functions as they are written."""

    class Parser(SQLite.Parser):  # type: ignore[valid-type,misc]
        FUNCTIONS: ClassVar = {
            name: build for name, build in SQLite.Parser.FUNCTIONS.items() if name.lower() not in _DATES
        }


@lru_cache(maxsize=64)
def _load_tables(schema: Schema) -> dict[str, Any]:
    """Return the manifest's tables with folded names, and with the visible columns as a query reads them."""
    stored = read_manifest(schema.file)["tables"]
    if not all("types" in table for table in stored.values()):  # a copy may lack them
        stored |= read_tables(str(schema.source), schema.reading)
    tables = {}
    for name in schema.tables:
        types = stored[name].get("types", {})
        columns = {}
        for column, (declared, sql) in stored[name]["columns"].items():
            if sql != "NULL":
                columns[fold_name(column)] = (
                    declared,
                    quote(column) if types.get(column) in NATIVE_TYPES else sql,
                )
        types = {fold_name(column): kind for column, kind in types.items()}
        tables[fold_name(name)] = {"name": stored[name]["name"], "columns": columns, "types": types}
    return tables


def has_native_order(schema: Schema, column: Column) -> bool:
    """Return whether the server compares a column by its own type, although the snapshot holds it as text."""
    return _load_tables(schema)[fold_name(column.table)]["types"].get(fold_name(column.name)) in NATIVE_TYPES


def translate(schema: Schema, sql: str, limits: SqlLimits) -> str:
    """Return a query for the schema's server. Raises SqlError if it has no translation."""
    tables = _load_tables(schema)
    columns = {name: table["columns"] for name, table in tables.items()}
    try:
        tree: Any = parse_one(sql, read=_Verbatim)
        names = {name for table in columns.values() for name in table}
        names |= {fold_name(one.name) for one in tree.find_all(exp.Identifier) if one.parent.key != "column"}
        for column in list(tree.find_all(exp.Column)):
            if column.this.args.get("quoted") and fold_name(column.name) not in names:
                column.replace(exp.Literal.string(column.name))
        types = {
            name: {one: form[0] for one, form in table.items()} for name, table in columns.items() if table
        }
        tree = qualify(tree, dialect="sqlite", db="main", schema={"main": types})
        sources = []
        for scope in traverse_scope(tree):
            sources += [table for table in scope.tables if table.db or table.name not in scope.cte_sources]
            for column in scope.columns:
                if isinstance(table := scope.sources.get(column.table), exp.Table):
                    column.meta["type"] = types.get(table.name, {}).get(column.name)
                source, _ = scope.selected_sources.get(column.table, (None, None))
                if isinstance(source, exp.Table) and source.name in tables:
                    column.meta["table"] = source.name
                    column.meta["native"] = tables[source.name]["types"].get(column.name)
        for node in tree.find_all(exp.JSONExtract, exp.JSONExtractScalar):
            node.meta["is_number"] = _extracts_numbers(node, schema, limits)
        used = {column.name for column in tree.find_all(exp.Column)}
        for table in sources:
            if table.name not in tables:
                raise SqlError("forbidden", f"no such table: {table.name}")
            outputs = [
                f"{form[1]} AS {quote(one)}" for one, form in columns[table.name].items() if one in used
            ]
            table.set(
                "this", exp.Var(this=f"(SELECT {', '.join(outputs) or 1} FROM {tables[table.name]['name']})")
            )
            table.set("db", None)
        if any(table.db for table in tree.find_all(exp.Table)):
            raise SqlError("forbidden", "reads a table outside the schema")
        for node in reversed(list(tree.walk())):
            node.replace(_translate_node(node, schema, limits))
        return str(tree.sql("postgres", comments=False, unsupported_level=ErrorLevel.RAISE))
    except (SqlglotError, RecursionError) as error:
        raise SqlError("invalid", f"cannot be translated for PostgreSQL: {get_first_line(error)}") from None


def _extracts_numbers(node: Any, schema: Schema, limits: SqlLimits) -> bool:
    """Return whether a path into a JSON column leads only to numbers in the copy."""
    column = node.find(exp.Column)
    if not column or "table" not in column.meta:
        return False
    arguments = f"{node.this.sql('sqlite')}, {node.expression.sql('sqlite')}"
    source = f"{quote(column.meta['table'])} AS {quote(column.table)}"
    with schema.open() as database, suppress(SqlError):
        rows = database.query(f"SELECT DISTINCT json_type({arguments}) FROM {source}", limits)
        types = {kind for (kind,) in rows} - {None, "null"}
        return bool(types) and types <= {"integer", "real"}
    return False


def _is_used_as_text(column: Any) -> bool:
    """Return whether a column of one of the `NATIVE_TYPES` stands where its type is not valid."""
    parent = column.parent
    if isinstance(parent, exp.EQ | exp.NEQ | exp.In):  # an unknown label of an enum would be an error
        sides = parent.iter_expressions()
        return column.meta["native"] == "enum" and all(
            isinstance(one, exp.Column | exp.Literal) for one in sides
        )
    if isinstance(parent, exp.DPipe | exp.GroupConcat):
        return True
    return isinstance(parent, exp.Func) and not isinstance(parent, exp.AggFunc)


def _fill(template: str, a: Any, b: Any = None) -> Any:
    """Return a PostgreSQL expression with copies of two nodes in place of `:a` and `:b`."""
    return exp.replace_placeholders(parse_one(template, read="postgres"), a=a.copy(), b=b and b.copy())


def _translate_node(node: Any, schema: Schema, limits: SqlLimits) -> Any:
    """Return the replacement of a node whose children are translated, where the two systems differ."""
    function = node.name.lower() if isinstance(node, exp.Anonymous) else ""
    if function and function not in FUNCTIONS:
        raise SqlError("forbidden", f"not authorized to use function: {function}")
    if function in _DATES or isinstance(node, exp.CurrentDate | exp.CurrentTime | exp.CurrentTimestamp):
        if node.find(exp.Column):
            return _translate_date(function, list(node.expressions))
        with schema.open() as database:
            return exp.convert(database.query(f"SELECT {node.sql('sqlite')}", limits)[0][0])
    match node:
        case exp.Column() if node.meta.get("native") in NATIVE_TYPES and _is_used_as_text(node):
            return exp.cast(node, "text")
        case exp.Sum() | exp.Avg() if node.this.meta.get("native") == "interval":
            pass
        case exp.Is() if isinstance(node.expression, exp.Boolean) and isinstance(node.this, exp.Column):
            node.set("this", _fill("(:a <> 0)", node.this))
        case exp.If() if isinstance(node.this, exp.Column) and node.this.meta.get("native") == "bool":
            node.set("this", _fill("(:a <> 0)", node.this))
        case exp.Like():
            return exp.ILike(**node.args | {"this": exp.cast(node.this, "text")})
        case exp.EQ() | exp.In():  # keys that are numbers in one table and text in another
            sides = [
                one.selects[0].unalias() if isinstance(one, exp.Query) else one
                for one in node.iter_expressions()
            ]
            if {one.meta.get("type") for one in sides} == {"TEXT", "INTEGER"}:
                for side in sides:
                    side.replace(exp.cast(side, "text"))
        case exp.Round():
            node.set("this", exp.cast(node.this, "decimal"))
        case exp.Cast() if node.to.is_type(*exp.DataType.INTEGER_TYPES):
            return _fill("CAST(trunc(CAST(:a AS numeric)) AS bigint)", node.this)
        case exp.Cast() if node.to.is_type("float"):
            return exp.cast(node.this, "double")
        case exp.Boolean() if isinstance(node.parent, exp.EQ | exp.NEQ):
            return exp.Literal.number(int(node.this))
        case exp.Sum() | exp.Avg() if node.this.meta.get("type") == "TEXT":
            node.set("this", exp.cast(node.this, "decimal"))
        case exp.Sum() | exp.Avg() if isinstance(node.this.unnest(), exp.Predicate | exp.Connector | exp.Not):
            node.set("this", exp.cast(node.this, "int"))
        case exp.Column() if isinstance(node.parent, exp.Where | exp.Connector | exp.Not):
            return _fill("(:a <> 0)", node)
        case exp.Literal() if isinstance(node.parent, exp.Predicate):
            return _translate_value(node, node.parent.this.meta)
        case exp.JSONExtract() | exp.JSONExtractScalar():
            text = exp.JSONExtractScalar(this=exp.cast(node.this, "json"), expression=node.expression)
            is_number = isinstance(node.parent, exp.Sum | exp.Avg) or any(
                one.is_number for one in (node.parent or node).iter_expressions()
            )
            return exp.cast(text, "decimal") if is_number or node.meta.get("is_number") else text
        case exp.Select():
            _aggregate_bare_columns(node)
    return node


def _translate_value(literal: Any, column: dict[str, Any]) -> Any:
    """Return a literal in the type of the column that it is compared with."""
    if column.get("native") == "bool" and literal.is_string:
        return _fill("CAST(CAST(:a AS boolean) AS int)", literal)
    if column.get("type") == "TEXT" and column.get("native") != "interval":  # '5' would mean seconds
        return exp.Literal.string(literal.name)
    return literal


def _translate_date(function: str, arguments: list[Any]) -> Any:
    """Translate a date function of a column. Raises SqlError for a rare modifier or format."""
    form = _DATES[function] or arguments.pop(0).name
    moment = _fill("CAST(:a AS timestamp)", arguments[0])
    for modifier in (argument.name.lower() for argument in arguments[1:]):
        if modifier == "unixepoch":
            moment = _fill("to_timestamp(:a)", arguments[0])
        elif re.fullmatch(r"start of (day|month|year)", modifier):
            moment = _fill(f"date_trunc('{modifier.split()[-1]}', :a)", moment)
        elif re.fullmatch(r"[-+]?\d+ [a-z]+", modifier):
            moment = _fill(f"(:a + CAST('{modifier}' AS interval))", moment)
        else:
            raise SqlError("invalid", f"the date modifier {modifier!r} cannot be translated for PostgreSQL")
    if form in _NUMBERS:
        return _fill(_NUMBERS[form], moment)
    if not re.fullmatch(rf"({'|'.join(_FIELDS)}|[-/:. \d])+", form):
        raise SqlError("invalid", f"the date format {form!r} cannot be translated for PostgreSQL")
    pattern = exp.Literal.string(re.sub("%.", lambda field: _FIELDS[field[0]], form))
    return exp.Anonymous(this="to_char", expressions=[moment, pattern])


def _aggregate_bare_columns(select: Any) -> None:
    """Take ungrouped columns from one row of their group, as SQLite does: that of a MIN or MAX, or else any."""
    keys = select.args["group"].expressions if select.args.get("group") else []
    clauses = filter(None, [*select.selects, select.args.get("having"), select.args.get("order")])
    ends = exp.AggFunc | exp.Query | exp.Window | exp.Filter
    nodes = [
        node
        for one in clauses
        for node in one.walk(prune=lambda node: node in keys or isinstance(node, ends))
    ]
    aggregates = [node for node in nodes if isinstance(node, exp.AggFunc) and not node.expressions]
    extreme = next((node for node in aggregates if isinstance(node, exp.Min | exp.Max)), None)
    direction = "DESC" if isinstance(extreme, exp.Max) else "ASC"
    order = f" ORDER BY :b {direction} NULLS LAST" if extreme else ""
    if keys or aggregates:
        for node in nodes:
            if isinstance(node, exp.Column) and node.table and node not in keys:
                node.replace(_fill(f"(array_agg(:a{order}))[1]", node, extreme and extreme.this))
