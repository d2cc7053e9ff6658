"""The units of privacy: the examples of one row, or of all rows with one value in a column."""

from __future__ import annotations

import hashlib
import json
import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import Examples
from symphony_fl.data.names import list_nested_names, normalize_name, select_names
from symphony_fl.data.values import get_cell

_INTEGER = re.compile(r"(\d+)(\.0+)?")
_WORD = re.compile(r"\d+|[^\W\d_]+")


class Unit(NamedTuple):
    """The examples that are protected together. `name` depends on no other unit; equal rows have the same."""

    name: str
    indices: list[int]


def group_units(examples: Examples, column: str, unnamed: Collection[int] = ()) -> list[Unit]:
    """Return the units by `column`, or else by row. The rows with numbers in `unnamed` are units of their own.

    Raises DataError for a missing column or value.
    """
    units: dict[str | int, Unit] = {}
    for index, number in enumerate(examples.list_numbers()):
        row = examples.get_row(index)
        if not column or number in unnamed:
            units.setdefault(number, Unit(hash_row(row), [])).indices.append(index)
        elif name := read_name(row, column):
            units.setdefault(name, Unit(name, [])).indices.append(index)
        else:
            examples.column(column)  # raises if no row has it
            raise DataError(
                f"{examples.locate(index)}: {column!r} is blank; every row needs its --privacy-unit"
            )
    return list(units.values())


def hash_row(row: Mapping[str, Any]) -> str:
    """Return a digest of a row's cells."""
    return hashlib.sha256(json.dumps(row, default=str).encode()).hexdigest()[:32]


def read_name(row: Mapping[str, Any], column: str) -> str:
    """Return the `fold_name` of a row's cell, in any spelling of its column; empty if it has none."""
    if column not in row:
        matches = select_names([*row, *list_nested_names([row])], normalize_name(column))
        column = matches[0] if matches else column
    value = get_cell(row, column)
    return "" if value is None else fold_name(str(value))


def fold_name(name: str) -> str:
    """Return the key that a name shares with its variants in case, spacing, Unicode form and leading zeros."""
    visible = "".join(char for char in name if unicodedata.category(char) != "Cf")
    text = " ".join(unicodedata.normalize("NFKC", visible).casefold().split())
    if integer := _INTEGER.fullmatch(text):
        return integer[1].lstrip("0") or "0"
    return text


def find_similar_names(names: Iterable[str]) -> list[tuple[str, str]]:
    """Return pairs of names that differ only in accents, punctuation, zeros or the order of their words."""
    first: dict[tuple[str, ...], str] = {}
    pairs = []
    for name in dict.fromkeys(names):
        letters = (char for char in unicodedata.normalize("NFKD", name) if not unicodedata.combining(char))
        words = [word.lstrip("0") for word in _WORD.findall("".join(letters))]
        if all(map(str.isalpha, words)):
            words.sort()
        other = first.setdefault(tuple(words), name)
        if other != name:
            pairs.append((other, name))
    return pairs
