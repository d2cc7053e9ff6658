"""Random wording of templates, names and values."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

import inflection
import numpy as np
import yaml

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import make_plural, make_singular, spell_cell, spell_name
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.shapes import choose
from symphony_fl.sources.databases.tables import Column

NUMBERS = "zero one two three four five six seven eight nine ten".split()
MONTHS = "january february march april may june july august september october november december".split()
# Endings of the plurals that `inflection` gets right. It makes `drife` of `drives`, and `datum` of `data`.
_IRREGULAR = ("people", "children", "smen", "women", "uses", "yses", "oses", "zzes", "oes", "ices", "elves")
_FILLERS = {"ref", "tbl", "dim", "fact", "data", "list", "info", "table"}  # in the names of tables
_SUFFIXES = {"name", "code", "number", "address", "amount"}  # that people leave out
_CHOICE = re.compile(r"\[([^][]*)\]")
_RULE = re.compile(r"<([\w ]+)>")

# Probabilities
_P_OMIT_TABLE_NAME = 0.7
_P_INVERT_OF = 0.3  # "birth date" for "date of birth"
_P_NUMBER_OF = 0.6  # "number of reviews" for "review count"
_P_DIGIT_AS_WORD = 0.3
_P_UNPUNCTUATED = 0.08
_P_DROP_WORD = 0.25
_P_SYNONYM = 0.2
_P_ABBREVIATION_SYNONYM = 0.5


@cache
def load_phrases() -> dict[str, Any]:
    """Return the sections of phrases.yaml."""
    return dict(yaml.safe_load(Path(__file__).with_name("phrases.yaml").read_text(encoding="utf-8")))


def find_entry(section: str, column: Column) -> Any:
    """Return the first entry of a section whose key shares a word with the column's name, or None."""
    words = set(spell_name(column.name).split())
    return next((entry for key, entry in load_phrases()[section].items() if words & set(key.split())), None)


def pluralize(name: str) -> str:
    """Return the plural of a name such as `date of birth`."""
    head, of, tail = name.partition(" of ")
    if head.endswith(("people", "staff", "ed", " by")):
        return name
    return make_plural(head) + of + tail


def join_words(words: Sequence[str]) -> str:
    """Return `a, b and c`."""
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


class Wording:
    """The random choices of one question."""

    def __init__(self, schema: Schema, rng: np.random.Generator) -> None:
        self.schema = schema
        self.rng = rng

    def flip(self, probability: float) -> bool:
        return bool(self.rng.random() < probability)

    def expand(self, text: str) -> str:
        """Replace the choices and rules in a template."""
        while _CHOICE.search(text) or _RULE.search(text):
            while _CHOICE.search(text):
                text = _CHOICE.sub(lambda match: choose(self.rng, match[1].split("|")), text)
            text = _RULE.sub(lambda match: load_phrases()["rules"][match[1]], text)
        return text

    def fill(self, rule: str, **slots: str) -> str:
        """Expand a rule, and only then insert the slots, so that names and cells stay text."""
        return self.expand(load_phrases()["rules"][rule]).format(**slots)

    def name_table(self, table: str) -> str:
        """Return a singular noun for a table's rows."""
        words = _split_table(table)
        if table.lower().endswith(_IRREGULAR):
            words[-1] = inflection.singularize(spell_name(table).split()[-1])
        words = [word for word in words if word not in _FILLERS] or words
        others = [_split_table(other) for other in self.schema.groups[table] if other != table]
        for prefix in (other[0] for other in others if len(other) == len(words) == 1):  # as in `orderline`
            if words[0].startswith(prefix) and len(words[0]) > len(prefix) + 3:
                words = [prefix, words[0].removeprefix(prefix)]
        return self._vary(words, others)

    def name_rows(self, noun: str) -> str:
        """Return the plural of a table's noun."""
        if (plural := inflection.pluralize(noun)).endswith(_IRREGULAR):
            return plural
        return pluralize(noun)

    def name_column(self, column: Column) -> str:
        """Return words for a column, usually without its table's name."""
        words = spell_name(column.name).split()
        table = _split_table(column.table)
        counted = _name_counted_things(column)
        if counted and self.flip(_P_NUMBER_OF):
            return f"number of {counted}"
        others = [
            spell_name(one.name).split() for one in self.schema.tables[column.table].columns if one != column
        ]
        rest = [word for word in words if make_singular(word) not in table]
        is_clear = len(words) - len(rest) == len(table) or not any(set(rest) <= set(one) for one in others)
        if rest and rest not in others and is_clear and self.flip(_P_OMIT_TABLE_NAME):
            words = rest
        if (
            len(words) == 3
            and words[1] == "of"
            and words[0] not in ("number", "num")
            and self.flip(_P_INVERT_OF)
        ):
            words = [words[2], words[0]]
        return self._vary(words, others)

    def spell(self, cell: Cell) -> str:
        """Return a value as people type it: at times quoted, in another case, or as a word."""
        text = spell_cell(cell).strip()
        if text.isascii() and text.isdigit():
            return NUMBERS[int(text)] if len(text) == 1 and self.flip(_P_DIGIT_AS_WORD) else text
        if not isinstance(cell, str):
            return text
        return choose(
            self.rng, [text] * 5 + [f"'{text}'", f"'{text}'", f'"{text}"', text.lower(), text.title()]
        )

    def finish(self, text: str) -> str:
        """Tidy the spaces, and usually add capitals and a final mark."""
        text = re.sub(r" ([,.?])(?= |$)", r"\1", " ".join(text.split()))
        if self.flip(_P_UNPUNCTUATED):
            return text
        asks = re.search(r"(^|, )(what|which|how|who|can)\b", text.rpartition("? ")[2])
        return re.sub(r"(^|\? )\w", lambda match: match[0].upper(), text) + ("?" if asks else ".")

    def _vary(self, words: list[str], others: Sequence[list[str]]) -> str:
        """At times drop a word or use a synonym, unless the result could mean one of the `others`."""
        varied = list(words)
        synonyms = load_phrases()["synonyms"]
        if len(words) > 1 and "of" not in words and self.flip(_P_DROP_WORD):
            del varied[-1 if words[-1] in _SUFFIXES else 0]
        for index, word in enumerate(varied):
            if word not in synonyms:
                continue
            is_full_word = re.search("[aeiou].*[aeiouy]|^id", word)
            if self.flip(_P_SYNONYM if is_full_word else _P_ABBREVIATION_SYNONYM):
                varied[index] = self.expand(synonyms[word])
        is_clear = len("".join(varied)) > 3 and not any(set(varied) <= set(other) for other in others)
        return " ".join(varied if is_clear else words)


def _name_counted_things(column: Column) -> str:
    """Return `reviews` for a number such as `review_count` or `num_reviews`, or else an empty text."""
    match = re.fullmatch(r"(?:num|no|number|count) (?:of )?(.+)|(.+) (?:count|num)", spell_name(column.name))
    if column.kind != "number" or not match:
        return ""
    return match[1] or pluralize(match[2])


def _split_table(name: str) -> list[str]:
    return list(map(make_singular, spell_name(name).split()))
