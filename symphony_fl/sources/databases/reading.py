"""The options by which a database is read: its prompt format, and the columns that are excluded or look secret."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from symphony_fl.sources.databases.names import spell_name
from symphony_fl.sources.databases.tables import Link

_SECRET = re.compile(
    r"pass(wo?r?d|phrase|code)|\b(pwd|secret|token|salt|otp|cvv|credentials?|session data|(user|admin|db) ?(pass|pw)"
    r"|(pw|pwd|pass|pin|key) ?(hash|digest)|(hashed|encrypted) ?(pw|pass)"
    r"|(api|access|auth|client|private|refresh|secret|session) ?(token|secret)"
    r"|(api|access|auth|private|secret|session) ?key)\b"
)
_SECRET_TABLE = re.compile(r"\b(\w*token|secret|credential|password|api ?key|session|user|account)s?$")
_SECRET_THERE = ("key", "hash", "digest", "pass", "pw", "pin")


@dataclass(frozen=True)
class Reading:
    """The options of `tasks.rows` with these names.

    `composes` stands for `grammar=business`.
    """

    linking: str = "auto"
    exclude: tuple[str, ...] = ()
    reveal: tuple[str, ...] = ()
    composes: bool = False
    foreign_keys: tuple[str, ...] = ()

    @property
    def is_full(self) -> bool:
        """Whether prompts and keys follow `linking=full`."""
        return self.linking == "full"

    def excludes(self, table: str, column: str) -> bool:
        """Return whether a column is excluded; with an empty name, whether its whole table is."""
        return any(matches(pattern, f"{table}.{column}") for pattern in self.exclude)

    def is_secret(self, table: str, column: str) -> bool:
        """Return whether a column's name suggests a credential, and the user has not revealed it."""
        name = spell_name(column)
        is_named = _SECRET.search(name) or (name in _SECRET_THERE and _SECRET_TABLE.search(spell_name(table)))
        return bool(is_named) and not any(matches(pattern, f"{table}.{column}") for pattern in self.reveal)


DEFAULT_READING = Reading()


def matches(pattern: str, name: str) -> bool:
    """Return whether `TABLE` or `TABLE.COLUMN`, in any case and with wildcards, covers the name `table.column`."""
    pattern = pattern.lower().replace("[", "[[]")
    return fnmatchcase(name.lower(), pattern if "." in pattern else f"{pattern}.*")


def parse_key(text: str, columns: Mapping[str, Iterable[str]]) -> Link | None:
    """Return the link `TABLE.COLUMN=TABLE.COLUMN`, or None unless the `columns` by table have its names.

    `&` separates the pairs of a composite key.
    """
    known = {f"{table}.{name}".lower(): (table, name) for table in columns for name in columns[table]}
    children = []
    parents = []
    for pair in text.lower().split("&"):
        child, _, parent = map(str.strip, pair.partition("="))
        if child not in known or parent not in known or child == parent:
            return None
        children.append(known[child])
        parents.append(known[parent])
    child_tables, owns = zip(*children, strict=True)
    parent_tables, targets = zip(*parents, strict=True)
    if len(set(child_tables)) > 1 or len(set(parent_tables)) > 1:
        return None
    return Link(child_tables[0], owns, parent_tables[0], targets)
