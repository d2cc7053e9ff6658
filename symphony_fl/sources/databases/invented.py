"""A database with another's schema and made-up cells, so that training sees no real value.

It depends only on the names, the keys and the columns' kinds. The word lists are model-written.
"""

from __future__ import annotations

import hashlib
import random
import re
import sqlite3
from contextlib import closing
from dataclasses import replace
from datetime import datetime, timedelta
from functools import lru_cache

import networkx as nx
from filelock import FileLock

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import quote_name, spell_name
from symphony_fl.sources.databases.schema import Schema, load_schema
from symphony_fl.sources.databases.tables import Column, Table
from symphony_fl.storage.folders import made, symphony_folder, write_atomically

_P_WHOLE_NUMBER = 0.9
_P_OPTIONAL_COLUMN = 0.2
_P_MISSING_CELL = 0.2
ROWS = 40  # of a table
CATEGORIES = 8  # values of a text column that repeats
_WORDS = (
    "Amber Anchor Autumn Birch Bright Canyon Cedar Copper Crown Delta Falcon Garden Golden Harbor Hollow Iron Juniper "
    "Lantern Maple Meadow Midnight North Orchard Paper Ridge River Salt Silver Sparrow Stone Summer Tide Valley Willow"
).split()
_TEXTS = {  # by a pattern of the column's name
    "country|nation|citizen": "Brazil Canada Chile Egypt Ghana India Japan Kenya Mexico Norway Peru Spain",
    "city|town|location|place": "Austin Bergen Cairo Dublin Graz Kyoto Leeds Lima Lyon Osaka Perth Porto",
    "state|province|region": "Alberta Bavaria Idaho Kerala Maine Nevada Ohio Oregon Quebec Tuscany Utah Wales",
    "language": "Arabic Czech Dutch Finnish German Greek Hindi Korean Polish Swahili Thai Turkish",
    "sex|gender": "female male",
    "status": "active cancelled closed draft failed open paid pending shipped",
    "type|kind|category|class": "annual basic classic digital indoor junior local outdoor premium retail senior urban",
    "(first|given|f) ?name": "Ada Bruno Chen Dara Elif Femi Greta Hugo Ines Jonas Kira Luis Mei Noor Omar Pia Raj",
    "(last|sur|family|l) ?name": "Baker Berg Costa Dubois Ito Khan Larsen Mensah Meyer Novak Ortiz Rossi Sato Silva",
}


@lru_cache(maxsize=16)
def invent_database(schema: Schema) -> Schema:
    """Return the schema of a stored database like this one, with made-up cells. Views become tables."""
    keys = _invent_keys(schema)
    with closing(sqlite3.connect(":memory:")) as target:
        for table in schema.tables.values():
            target.execute(_declare_table(schema, table))
            columns = [_fill_column(schema, table, column, keys) for column in table.columns]
            insert = (
                f"INSERT OR IGNORE INTO {quote_name(table.name)} VALUES ({', '.join('?' * len(columns))})"
            )
            target.executemany(insert, zip(*columns, strict=True))
        target.commit()
        content = target.serialize()
    file = (
        made(symphony_folder() / "snapshots") / f"invented-{hashlib.sha256(content).hexdigest()[:16]}.sqlite"
    )
    with FileLock(file.with_suffix(".lock")):
        if not file.exists():
            write_atomically(file, content)
    invented = load_schema(file, schema.reading)
    views = {
        name: replace(table, is_view=True)
        for name, table in invented.tables.items()
        if schema.tables[name].is_view
    }
    return replace(invented, tables=invented.tables | views) if views else invented


def _declare_table(schema: Schema, table: Table) -> str:
    """Return the statement that creates a table with its keys, inferred ones included."""

    def join(names: tuple[str, ...]) -> str:
        return ", ".join(map(quote_name, names))

    parts = [
        f"{quote_name(one.name)} {'TEXT' if one.has_numerals or one.kind in ('text', 'date') else 'NUMERIC'}"
        for one in table.columns
    ]
    if table.primary and set(table.primary) <= {one.name for one in table.columns}:
        parts.append(f"PRIMARY KEY ({join(table.primary)})")
    parts += [
        f"FOREIGN KEY ({join(link.columns)}) REFERENCES {quote_name(link.parent)} ({join(link.targets)})"
        for link in schema.links + schema.self_links
        if link.child == table.name
    ]
    return f"CREATE TABLE {quote_name(table.name)} ({', '.join(parts)})"


def _invent_keys(schema: Schema) -> dict[tuple[str, str], list[Cell]]:
    """Return `ROWS` distinct values for each key by (table, column). Only linked keys share any."""
    columns = {(one.table, one.name): one for table in schema.tables.values() for one in table.columns}
    graph = nx.Graph()
    keys: dict[tuple[str, str], list[Cell]] = {}
    graph.add_nodes_from(name for name, column in columns.items() if column.kind == "key")
    for link in schema.links + schema.self_links:
        graph.add_edges_from(
            ((link.child, one), (link.parent, other))
            for one, other in zip(link.columns, link.targets, strict=True)
        )
    for index, linked in enumerate(nx.connected_components(graph)):
        is_text = all(columns[name].kind == "text" for name in linked if name in columns)
        numbers = range(100 * index + 1, 100 * index + 1 + ROWS)
        for name in linked:
            keys[name] = [f"{_WORDS[n % len(_WORDS)][:2].upper()}{n}" if is_text else n for n in numbers]
    return keys


def _fill_column(
    schema: Schema, table: Table, column: Column, keys: dict[tuple[str, str], list[Cell]]
) -> list[Cell]:
    """Return a column's `ROWS` cells."""
    rng = random.Random(f"{table.name}.{column.name}")
    if values := keys.get((table.name, column.name)):
        link = next(
            (
                one
                for one in schema.links + schema.self_links
                if one.child == table.name and column.name in one.columns
            ),
            None,
        )
        is_target = any(
            one.parent == table.name and column.name in one.targets
            for one in schema.links + schema.self_links
        )
        # All columns of a link pick the same rows of its parent.
        return random.Random(link.to_sql()).choices(values, k=ROWS) if link and not is_target else values
    name = spell_name(column.name)
    cells = [_invent_cell(rng, column, name) for _ in range(ROWS)]
    is_unique = column.name in table.primary or re.search("name|title|mail|phone|address|description", name)
    if schema.reading.composes and not is_unique and rng.random() < _P_OPTIONAL_COLUMN:
        cells = [None if rng.random() < _P_MISSING_CELL else cell for cell in cells]
    return rng.choices(cells[:CATEGORIES], k=ROWS) if column.kind == "text" and not is_unique else cells


def _invent_cell(rng: random.Random, column: Column, name: str) -> Cell:
    """Return a value of the column's kind that suits its `name` in words."""
    match column.kind:
        case "flag":
            return rng.randrange(2)
        case "year":
            return rng.randrange(1995, 2026)
        case "number":
            value = rng.randrange(1, 80 if re.search(r"\bage\b", name) else 10 ** rng.choice((1, 2, 2, 3, 4)))
            return value if rng.random() < _P_WHOLE_NUMBER else value + 0.5
        case "date":
            moment = datetime(2015, 1, 1) + timedelta(minutes=rng.randrange(5_000_000))
            return str(moment if column.has_times else moment.date())
        case "other":
            return None
    if "mail" in name:
        return f"{'.'.join(rng.sample(_WORDS, 2))}@example.com".lower()
    if re.search(r"\b(code|zip|phone|number|id)\b", name):
        return f"{rng.choice(_WORDS)[:2].upper()}-{rng.randrange(1000)}"
    listed = next((words for pattern, words in _TEXTS.items() if re.search(rf"\b({pattern})", name)), "")
    return rng.choice(listed.split()) if listed else " ".join(rng.sample(_WORDS, rng.choice((1, 2, 2, 3))))
