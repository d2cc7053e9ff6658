"""The constraint on decoding: outside its values, a query has only SQL's words, the schema's names, and aliases."""

from __future__ import annotations

import re
from collections.abc import Iterable

from symphony_fl.learning.executors.sql_functions import FUNCTIONS
from symphony_fl.learning.skills.text import without_thoughts
from symphony_fl.sources.databases.tables import Table

_KEYWORDS = frozenset(
    "all and as asc between by case cast collate cross current desc distinct else end escape except exists false "
    "filter first following from full group having in inner intersect is join last left limit natural nocase not null "
    "nulls offset on or order outer over partition preceding range recursive right row rowid rows select then true "
    "unbounded union using when where with current_date current_timestamp glob".split()
)
_TOKEN = re.compile(r"""'[^']*'?|"(?:[^"]|"")*"?|\d[\w.]*|\w+|\S""")
_SHORT_ALIAS = re.compile(r"[a-z]{1,2}\d?")  # may be used before it is declared
_COMPARISONS = ("=", ">", "<", "like")  # after which SQLite reads an unknown quoted name as text
_QUOTED = re.compile(r'"((?:[^"]|"")*)("?)')


class Vocabulary:
    """The words that a query about some tables may use."""

    def __init__(self, tables: Iterable[Table]) -> None:
        columns = [column for table in tables for column in table.columns]
        self.tables = {column.table.lower() for column in columns}
        self.columns = {column.name.lower() for column in columns}

    def allows(self, completion: str, has_ended: bool) -> bool:
        """Return whether a completion is such a query, or can still become one. Reasoning is unconstrained."""
        text = without_thoughts(completion).lower().rstrip("\ufffd")  # a token may hold part of a character
        end_marker = " $" if has_ended or text[-1:].isspace() else ""
        tokens = _TOKEN.findall(text + end_marker)
        if tokens and not any(start.startswith(tokens[0]) for start in ("select", "with")):
            return False
        if has_ended and (
            "from" not in tokens or tokens.count("(") != tokens.count(")") or tokens[-1] != "$"
        ):
            return False
        aliases: set[str] = set()
        for before, token, after in zip(["", *tokens], tokens, [*tokens[1:], ""], strict=False):
            if token == "`" or (before == ";" and token != "$") or (token, after) == (".", "$"):
                return False
            name = token
            is_whole = bool(after)
            if quoted := _QUOTED.fullmatch(token):
                name = quoted[1].removesuffix(" $").replace('""', '"')
            follows_table = before.strip('"') in self.tables or before == ")"
            is_alias = _SHORT_ALIAS.fullmatch(token) and (after in (".", "") or follows_table)
            if before in ("as", "with", "recursive") or (tokens[0], before) == ("with", ","):
                aliases.add(name)
            elif (quoted and before not in _COMPARISONS) or (token.isidentifier() and not is_alias):
                words = self._list_words(before, after) | aliases
                if name not in words and (is_whole or not any(word.startswith(name) for word in words)):
                    return False
        return True

    def _list_words(self, before: str, after: str) -> set[str]:
        """Return the words that may stand between two tokens. `after` is empty or `$` at the end of the text."""
        if before in ("from", "join"):
            return set() if after in (".", "(") else self.tables
        if before == ".":
            return self.columns
        if after == ".":
            return self.tables
        if after == "(":
            return {*_KEYWORDS, *FUNCTIONS}
        return self.columns | _KEYWORDS | (set() if after else self.tables | FUNCTIONS)
