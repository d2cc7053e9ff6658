"""Foreign keys: declared, implied by names, or inferred from the inclusion of one column's values in another's.

Small integers are included in any sequence of ids, so numbers also need a name that points to the other table.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress

from symphony_fl.data.names import list_names
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_catalogue import Entry
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.benchmarks.text2sql import GOLD_LIMITS
from symphony_fl.sources.databases.names import (
    TOPICS,
    is_label_column,
    list_forms,
    make_singular,
    quote_cell,
    quote_name,
    spell_name,
    strip_affixes,
)
from symphony_fl.sources.databases.reading import Reading, parse_key
from symphony_fl.sources.databases.tables import Column, Link, Table

MAX_TABLES = 300  # since every column is compared with every table's key
MIN_INCLUDED = 0.9  # share of the sampled values
MIN_TEXTS = 4  # distinct ones that suffice without a matching name
_KEY_WORDS = ("id", "key", "code", "no", "name")
_SUFFIX = re.compile(r" ?(id|key|code|\bno|\bnr|\bnum|number|\bref|\bfk|\bsku)$")
_QUANTITY = re.compile(r"(num|number|no|n|total|count|max|min) ")


def find_links(
    database: Database,
    tables: dict[str, Table],
    entries: dict[str, Entry],
    reading: Reading,
    notes: list[str],
) -> list[Link]:
    """Return the user's, the declared and the inferred foreign keys, and add to the `notes`."""
    columns = {name: [one.name for one in table.columns] for name, table in tables.items()}
    given = {text: parse_key(text, columns) for text in reading.foreign_keys}
    if unknown := [text for text, link in given.items() if not link]:
        notes.append(
            f"tasks.rows.foreign_keys with columns that this database lacks: {list_names(unknown, 5)}"
        )
    links = [link for link in given.values() if link]
    overridden = {(link.child, link.columns) for link in links}

    def add(new: Iterator[Link], origin: str = "") -> None:
        added = [link for link in new if (link.child, link.columns) not in overridden]
        if reading.is_full:  # a table never refers to a view
            added = [link for link in added if tables[link.child].is_view or not tables[link.parent].is_view]
        links.extend(added)
        if added and origin:
            notes.append(
                f"Foreign keys inferred from {origin}: {list_names([one.to_sql() for one in added], 5)}"
            )

    add(list_declared_links(tables, entries, with_self_links=reading.is_full))
    add(infer_links(tables, links), "names")
    stored = {name: table for name, table in tables.items() if not table.is_view}
    if reading.is_full and len(stored) < len(tables):  # so that no view takes the place of a table
        add(infer_keys(database, stored, links, with_initials=True), "values")
    if reading.linking != "words":
        add(infer_keys(database, tables, links, with_initials=reading.is_full), "values")
    if reading.is_full and len(stored) <= MAX_TABLES:
        add(_infer_by_nouns(database, stored, links), "similar names and values")
    linked = {name for link in links for name in (link.child, link.parent)}
    if len(stored) > 1 and (alone := [name for name in stored if name not in linked]):
        notes.append(f"Not linked to another table (see tasks.rows.foreign_keys): {list_names(alone, 5)}")
    return links


def is_key_name(column: str) -> bool:
    """Return whether a name ends as those of keys do."""
    return bool(_SUFFIX.search(spell_name(column)))


def list_declared_links(
    tables: dict[str, Table], entries: dict[str, Entry], *, with_self_links: bool = False
) -> Iterator[Link]:
    """Yield the declared foreign keys whose tables and columns are readable."""
    spellings = {name.lower(): name for name in tables}
    for child in tables:
        for written, columns, targets in entries[child].foreign:
            parent = spellings.get(written.lower())
            if parent is None or (parent == child and not with_self_links):
                continue
            names = {one.name.lower(): one.name for one in tables[parent].columns}
            resolved = [
                names.get(name.lower(), "") for name in list(filter(None, targets)) or entries[parent].primary
            ]
            is_shown = set(columns) <= {one.name for one in tables[child].columns}
            if len(resolved) == len(columns) and all(resolved) and is_shown:
                yield Link(child, tuple(columns), parent, tuple(resolved))


def infer_links(tables: dict[str, Table], declared: Sequence[Link]) -> Iterator[Link]:
    """Yield links from columns such as `customer_id` to the unique `id` or `customer_id` of a table `customers`.

    Pairs of tables that a `declared` key links are skipped.
    """
    targets: dict[str, Column] = {}
    for table in tables.values():
        noun = make_singular(spell_name(table.name))
        for column in table.columns:
            word = spell_name(column.name).removeprefix(f"{noun} ")
            if word in _KEY_WORDS and column.cells and len(set(column.cells)) == len(column.cells):
                targets.setdefault(f"{noun} {word}", column)
    linked = {frozenset((link.child, link.parent)) for link in declared}
    for table in tables.values():
        for column in table.columns:
            target = targets.get(spell_name(column.name))
            if target and target.table != table.name and frozenset((table.name, target.table)) not in linked:
                yield Link(table.name, (column.name,), target.table, (target.name,))


def infer_keys(
    database: Database, tables: dict[str, Table], links: Sequence[Link], *, with_initials: bool = False
) -> Iterator[Link]:
    """Yield a link for each column that has none, and whose values are those of another table's key.

    If `with_initials`, a column such as `uid` of `users` is a key in any position.
    """
    tables = tables if len(tables) <= MAX_TABLES else {}
    taken = {(link.child, name) for link in links for name in link.columns}
    linked = {frozenset((link.child, link.parent)) for link in links}
    columns = [
        one for table in tables.values() for one in table.columns if (one.table, one.name) not in taken
    ]
    columns = [one for one in columns if one.kind in ("key", "number", "year", "text")]

    def rank(key: Column) -> tuple[bool, bool, bool, int, str]:
        """Order keys by how likely they are to be their own table's, as `aid` is in `author` and not in `writes`."""
        is_primary = tables[key.table].primary == (key.name,)
        return (
            _names_table(key, key.table),
            is_primary,
            key.name[:1].lower() == key.table[:1].lower(),
            -len(key.table),
            key.table,
        )

    keys = [
        one
        for one in columns
        if tables[one.table].primary == (one.name,)
        or (_SUFFIX.search(spell_name(one.name)) and (one == tables[one.table].columns[0] or rank(one)[0]))
        or (with_initials and one.name.lower() == f"{one.table[:1].lower()}id")
        if len(set(one.cells)) == len(one.cells)
    ]
    keys.sort(key=rank, reverse=True)
    for column in columns:
        values = _sample_values(column)
        is_telling = sum(any(map(str.isalpha, str(cell))) for cell in values) >= MIN_TEXTS
        name = spell_name(column.name)
        is_key = column in keys
        named = [key for key in keys if _names_table(column, key.table)]
        named += [
            key for key in keys if name == spell_name(key.name) and _SUFFIX.sub("", name) not in ("", name)
        ]
        similar = [
            key for key in keys if is_telling and key.kind == "text" and not set(values).isdisjoint(key.cells)
        ]
        for key in dict.fromkeys(named + similar):
            is_other = key.table != column.table and not (
                is_key
                and rank(column) > rank(key)
                and (rank(column)[0] or not _names_table(column, key.table))
            )
            is_new = key in named or frozenset((key.table, column.table)) not in linked
            if is_other and is_new and _is_included(database, column, key):
                yield Link(column.table, (column.name,), key.table, (key.name,))
                break


def _infer_by_nouns(database: Database, tables: dict[str, Table], links: Sequence[Link]) -> Iterator[Link]:
    """Yield links by irregular plurals (`person_id`, `people`), synonyms (`user_id`, `customers`) and shared names.

    Synonyms and shared names count only between tables without another link.
    """
    taken = {(link.child, name) for link in links for name in link.columns}
    linked = {frozenset((link.child, link.parent)) for link in links}
    nouns = {table: list_forms(words) for table, words in strip_affixes(tables).items()}
    keys = list(filter(None, map(_find_key, tables.values())))
    for column in (one for table in tables.values() for one in table.columns):
        if (column.table, column.name) in taken or not _sample_values(column):
            continue
        others = [key for key in keys if key.table != column.table]
        unlinked = [key for key in others if frozenset((key.table, column.table)) not in linked]
        stem = _SUFFIX.sub("", spell_name(column.name))
        targets = []
        if is_key_name(column.name) and stem not in nouns[column.table]:
            targets = [key for key in others if {stem, stem.rpartition(" ")[2]} & nouns[key.table]]
            if not targets and column not in keys and stem in TOPICS["@"].split():
                targets = [key for key in unlinked if nouns[key.table] & set(TOPICS["@"].split())]
        elif column.kind == "text" and column not in keys and not is_label_column(column.table, column.name):
            targets = [key for key in unlinked if key.name == column.name]
        if len(targets) == 1 and _is_included(database, column, targets[0]):
            yield Link(column.table, (column.name,), targets[0].table, (targets[0].name,))


def _find_key(table: Table) -> Column | None:
    """Return a table's primary key if that is one column, or without one its first column if that is unique."""
    if table.primary:
        return table.find_column(table.primary[0]) if len(table.primary) == 1 else None
    first = table.columns[0]
    return first if len(set(first.cells)) == len(first.cells) else None


def _sample_values(column: Column) -> Sequence[Cell]:
    return [cell for cell in dict.fromkeys(column.cells) if cell not in (None, "")][:100]


def _is_included(database: Database, column: Column, key: Column) -> bool:
    """Return whether nearly all sampled values of a column occur in another."""
    values = _sample_values(column)
    target = quote_name(key.name)
    listed = ", ".join(map(quote_cell, values))
    sql = f"SELECT count(DISTINCT {target}) FROM {quote_name(key.table)} WHERE {target} IN ({listed})"
    with suppress(SqlError):
        return int(database.query(sql, GOLD_LIMITS)[0][0] or 0) >= MIN_INCLUDED * len(values)
    return False


def _names_table(column: Column, table: str) -> bool:
    """Return whether a name such as `customer`, `billed_customer_id` or `cust_no` points to `shop_customers`."""
    name = spell_name(column.name)
    noun = make_singular(spell_name(table))
    stem = _SUFFIX.sub("", name)
    if len(stem) < 3 or _QUANTITY.match(name):
        return False
    is_short = stem != name and " " not in noun and noun.startswith(stem)
    return is_short or stem.replace(" ", "").endswith(noun.replace(" ", "")) or noun.partition(" ")[2] == stem
