"""Names and cells of a database as words of a question, and as SQL."""

from __future__ import annotations

import re
import sqlite3
import unicodedata
from collections.abc import Collection
from contextlib import closing
from functools import lru_cache
from os.path import commonprefix

import inflection

from symphony_fl.learning.executors.sql_functions import Cell

Words = tuple[str, ...]

_PLAIN_NAME = re.compile(r"[^\W\d]\w*")
_CAMEL_HUMP = re.compile(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})")
_THOUSANDS = re.compile(r"(?<=\d),(?=\d{3}(?!\d))")
_IDEOGRAPHS = "\u3040-\u30ff\u3400-\u9fff"  # written without spaces, so each is a word
_WORD = re.compile(rf"\d+(?:\.\d+)?(?![^\W_])|[{_IDEOGRAPHS}]|[^\W_{_IDEOGRAPHS}]+")
_CACHED = 65536
_CODE_NAME = re.compile(r"code|zip|phone|version|\b(fax|isbn|ean|sku|ssn)\b|\b(id|number|no|name)$")
TOPICS = {  # words by which a question can mean a name that it does not hold
    "$": "spend spending spent spender revenue sale sold sell selling paid pay payment earn earning income profit "
    "price cost amount expensive cheap cheapest buy bought purchase order invoice fee salary",
    "@": "customer client buyer shopper user",
    "&": "employee staff worker",
    "#": "product item goods article",
    "^": "where live located location address city country",
}


def split_words(text: str) -> tuple[str, ...]:
    """Return the words and numbers of a text without case, accents, punctuation and trailing zeros."""
    plain = unicodedata.normalize("NFKD", _THOUSANDS.sub("", text).casefold())
    words = _WORD.findall("".join(char for char in plain if not unicodedata.combining(char)))
    return tuple(word.rstrip("0").rstrip(".") if "." in word else word for word in words)


def contains_words(words: tuple[str, ...], part: tuple[str, ...]) -> bool:
    """Return whether `part` occurs in `words`, in order and without gaps."""
    return any(words[start : start + len(part)] == part for start in range(len(words) - len(part) + 1))


@lru_cache(maxsize=_CACHED)
def spell_name(name: str) -> str:
    """Return a name as lower-case words: `UnitPrice` and `unit_price` become `unit price`."""
    return " ".join(_CAMEL_HUMP.sub(" ", name).replace("_", " ").lower().split()) or name


def make_singular(noun: str) -> str:
    """Return the singular of a regular English noun."""
    if noun.endswith("ies") and len(noun) > 4 and not noun.endswith(("movies", "series", "species")):
        return f"{noun[:-3]}y"
    if noun.endswith(("sses", "xes", "ches", "shes")):
        return noun[:-2]
    return (
        noun[:-1] if noun.endswith("s") and not noun.endswith(("ss", "us", "is")) and len(noun) > 3 else noun
    )


@lru_cache(maxsize=_CACHED)
def list_forms(noun: str) -> frozenset[str]:
    """Return a noun with its possible singulars and plurals, irregular ones included. Some are not words."""
    regular = {make_singular(noun), make_plural(noun), re.sub("(?<=us)es$", "", noun)}
    return frozenset({noun, inflection.singularize(noun), inflection.pluralize(noun)} | regular)


def strip_affixes(tables: Collection[str]) -> dict[str, str]:
    """Return each table's name as words, without those at the start or the end of all, as in dbt's `raw_orders`."""
    names = [spell_name(table).split() for table in tables]
    start = len(commonprefix([words[:-1] for words in names]))
    end = len(commonprefix([words[:start:-1] for words in names]))
    return {
        table: " ".join(words[start : len(words) - end]) for table, words in zip(tables, names, strict=True)
    }


def is_code_column(column: str) -> bool:
    """Return whether a name such as `zip` or `clause_id` says that its digits are not quantities."""
    return bool(_CODE_NAME.search(spell_name(column)))


def is_label_column(table: str, column: str) -> bool:
    """Return whether a column stands for its row, such as `name` or `customer_name` in `customers`."""
    return spell_name(column).removeprefix(f"{make_singular(spell_name(table))} ") in ("name", "title")


def make_plural(noun: str) -> str:
    """Return the plural of a regular English noun. A plural stays as it is."""
    if make_singular(noun) != noun or not noun[-1:].isalpha():
        return noun
    if re.search(r"[^aeiou]y$", noun):
        return f"{noun[:-1]}ies"
    return f"{noun}es" if noun.endswith(("s", "x", "ch", "sh")) else f"{noun}s"


@lru_cache(maxsize=_CACHED)
def quote_name(name: str) -> str:
    """Return a name as SQL, in double quotes only if SQLite needs them."""
    if _PLAIN_NAME.fullmatch(name):
        with closing(sqlite3.connect(":memory:")) as connection:
            try:  # keywords fail, and names such as `current_date` give another value
                probe = f'SELECT {name}, {name}.{name} FROM (SELECT 7 AS "{name}") AS {name} WHERE {name} = 7'
                if connection.execute(probe).fetchall() == [(7, 7)]:
                    return name
            except sqlite3.Error:
                pass
    return '"' + name.replace('"', '""') + '"'


def spell_cell(cell: Cell) -> str:
    """Return a cell as text, with whole floats written as integers."""
    return str(int(cell)) if isinstance(cell, float) and cell.is_integer() else str(cell)


def quote_cell(cell: Cell) -> str:
    """Return a text or a number as an SQL literal."""
    return "'" + cell.replace("'", "''") + "'" if isinstance(cell, str) else spell_cell(cell)
