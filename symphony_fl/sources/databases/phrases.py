"""A generated query as an English question, from model-written templates. No model takes part at run time.

People shorten column names, leave them out where the value or the question word implies them, and vary the letter case.
The templates do the same, so that the solver does not depend on exact names.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

import numpy as np

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.linking import find_values
from symphony_fl.sources.databases.names import (
    is_label_column,
    make_plural,
    make_singular,
    spell_cell,
    spell_name,
)
from symphony_fl.sources.databases.queries import Filter, Query
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.shapes import choose
from symphony_fl.sources.databases.tables import Column


def _split(text: str) -> list[str]:
    """Split alternative phrases at each ``|``."""
    return text.split("|")


_ASK = _split(
    "what is the|what is the|what was the|what's the|name the|tell me the|give me the|show the|list the|find the|"
    "what are the|which is the|I want the|can you tell me the"
)
_NOUNS = _split(
    "entry|item|one|record|event|game|team|person|episode|case"
)  # for a table without a telling name
_QUESTION_WORDS = {
    "when": "date day time year born founded created started ended opened released joined built birthday airdate",
    "who": "name author owner manager employee customer player driver coach director writer artist winner "
    "opponent actor candidate president leader partner captain teacher host person",
    "where": "location city town country address place region venue site state county hometown headquarters",
}
_EQUALITIES = _split(
    "with {c} {v}|with a {c} of {v}|with {v} as the {c}|where the {c} is {v}|when the {c} is {v}|when {c} was {v}|"
    "when {v} is the {c}|whose {c} is {v}|that has a {c} of {v}|that has {v} for {c}|for {c} {v}|for the {c} of {v}|"
    "for the {v} {c}|in the {v} {c}|with {v} {c}|having a {c} of {v}|if the {c} is {v}|with {c} being {v}|of {c} {v}"
)
_BARE = _split("for {v}|for {v}|of {v}|in {v}|at {v}|from {v}|with {v}|on {v}|for the {v}|in the {v}")
_COMPARISONS = {
    "<": "less than|smaller than|lower than|under|below|fewer than",
    ">": "more than|greater than|larger than|higher than|bigger than|over|above",
    "<=": "at most|no more than",
    ">=": "at least|no less than",
    "BETWEEN": "between",
}
_TIME_COMPARISONS = {
    "<": "before|before|earlier than|prior to",
    ">": "after|after|later than",
    "<=": "no later than",
    ">=": "no earlier than",
    "BETWEEN": "between",
    "YEAR": "in",
}
_RANGES = _split(
    "with {c} {o} {v}|with a {c} {o} {v}|where the {c} is {o} {v}|when {c} is {o} {v}|that has a {c} {o} {v}|"
    "with {o} {v} {c}|that had {o} {v} {c}|whose {c} was {o} {v}"
)
_MISSING = {
    "IS NULL": _split("with no {c}|without a {c}|where the {c} is missing"),
    "IS NOT NULL": _split("that have a {c}|where the {c} is known|with a recorded {c}"),
}
_FUNCTIONS = {
    "MAX": "highest|largest|maximum|most|greatest|biggest|top",
    "MIN": "lowest|smallest|minimum|least|fewest",
    "SUM": "total|sum of|sum of the|combined",
    "AVG": "average|average|mean",
}
_TIME_FUNCTIONS = {"MAX": "latest|most recent|last|highest", "MIN": "earliest|first|lowest"}
_ADJECTIVES = {  # by a word of a column's name: the adjective, and the superlatives of its largest and smallest value
    "length duration distance runtime": ("long", "longest", "shortest"),
    "height altitude elevation": ("high", "highest|tallest", "lowest"),
    "area size capacity": ("big|large", "largest|biggest", "smallest"),
    "population": ("populous", "most populous|biggest|largest", "least populous"),
    "price cost fee": ("expensive", "most expensive", "cheapest"),
    "age": ("old", "oldest", "youngest"),
    "weight": ("heavy", "heaviest", "lightest"),
    "rating score": ("good", "best", "worst"),
}
_CASES: list[Callable[[str], str]] = [str, str, str.title, str.title, str.lower]
_REWRITES = 8

# Probabilities
_P_CAPITALIZE_NAMES = 0.25
_P_COLUMN_AS_NOUN = 0.5  # for a table without a telling name
_P_UNPUNCTUATED = 0.15
_P_QUESTION_MARK = 0.3  # after a request without a question word
_P_AMOUNT_OF = 0.2  # "the average number of points"
_P_SUPERLATIVE = 0.5  # "the oldest" for "with the highest age"
_P_ONE_PREPOSITION = 0.4
_P_IMPLIED_COLUMN = 0.45
_P_QUOTED_VALUE = 0.05
_P_YEAR_AS_TIME = 0.7  # "before 2020" for "less than 2020"
_P_IMPLIED_TIME_COLUMN = 0.6
_P_SHORTEN_NAME = 0.35
_P_KEEP_NAME_START = 0.7  # rather than its end


class Phraser:
    """Writes one query as a question."""

    def __init__(self, schema: Schema, query: Query, rng: np.random.Generator) -> None:
        self.schema = schema
        self.query = query
        self.rng = rng
        self.table = schema.tables[query.table]
        self.capitalizes_names = rng.random() < _P_CAPITALIZE_NAMES
        self.recase_value = choose(rng, _CASES)
        self.is_named = bool(re.fullmatch(r"[^\W\d_]{3}\D*", self.table.name))
        unused = [one.name for one in self.table.columns if one.kind == "text" and one not in query.columns]
        if self.is_named:
            nouns = [self.table.name]
        elif unused and rng.random() < _P_COLUMN_AS_NOUN:
            nouns = unused
        else:
            nouns = _NOUNS
        self.noun = make_singular(spell_name(choose(rng, nouns)))

    def write(self) -> str:
        """Return a randomly phrased question for the query.

        If another table has the same columns, try up to `_REWRITES` phrasings for one that names this table.
        """
        names = {column.name for column in self.query.columns if column.table == self.table.name}
        is_ambiguous = self.is_named and any(
            names <= {column.name for column in table.columns}
            for table in self.schema.tables.values()
            if table is not self.table
        )
        for _ in range(_REWRITES):
            text = self._write_once()
            if not is_ambiguous or self.noun[:-1] in text.lower():
                break
        return text

    def _write_once(self) -> str:
        """Phrase the query once by a random template of its kind, usually with a capital and final punctuation."""
        query = self.query
        if query.aggregate and query.selected:
            text = self._ask_groups()
        elif query.aggregate:
            text = self._ask_count() if query.aggregate == "COUNT" else self._ask_aggregate()
        else:
            text = self._ask_order() if query.direction else self._ask_lookup()
        text = " ".join(text.split())
        if self.rng.random() < _P_UNPUNCTUATED:
            return text
        has_question_word = re.search(r"\b(what|which|who|when|where|how|can)\b", text)
        is_question = has_question_word or self.rng.random() < _P_QUESTION_MARK
        return text[0].upper() + text[1:] + ("?" if is_question else ".")

    def _fill(self, templates: str | Sequence[str], **parts: str) -> str:
        """Format a random template, from a list or a `|`-separated string, with `parts` and the table's noun."""
        options = _split(templates) if isinstance(templates, str) else templates
        common = {"ask": choose(self.rng, _ASK), "noun": self.noun, "nouns": make_plural(self.noun)}
        return choose(self.rng, options).format(**common | parts)

    def _ask_lookup(self) -> str:
        """Phrase a query that selects columns without aggregating or sorting, such as `what is the price of ...`."""
        column = self.query.selected[0]
        filters = self.query.filters
        name = " and ".join(map(self._name_column, self.query.selected))
        parts = {
            "s": name,
            "many": make_plural(name),
            "f": self._phrase_filters(),
            "has": self._phrase_predicate(),
        }
        templates = _split(
            "{ask} {s} {f}|{ask} {s} {f}|{ask} {s} {f}|{ask} {s} of the {noun} {f}|{ask} {s} for the {noun} {f}|"
            "{f}, what is the {s}|which {s} {has}|what {s} {has}|what {s} was it {f}|what {s} is listed {f}|"
            "list all {many} {f}|what {s} did the {noun} {f} have|the {noun} {f} has what {s}|"
            "in which {s} was the {noun} {f}|what is the name of the {s} {f}"
        )
        if len(self.query.selected) > 1:
            return self._fill(templates[:6], **parts)
        if len(filters) == 1 and self._is_implied(filters[0]):
            parts["v"] = self._spell(filters[0].values[0])
            templates += _split(
                "what is {v}'s {s}|what {s} does {v} have|{v} has what {s}|what {s} is {v} in|which {s} is {v} from"
            )
        if column.kind == "number":
            templates += _split(
                "how many {s} {f}|how many {s} did the {noun} {f} have|how much is the {s} {f}"
            )
        if "v" in parts and column.kind == "number" and (adjectives := _find_adjectives(column)):
            templates += [f"how {self._fill(adjectives[0])} is {{v}}"] * 6
        if "v" in parts and spell_name(column.name) == "population":
            templates += _split("how many people live in {v}|how many inhabitants does {v} have") * 3
        if self._is_label(column):
            templates += _split("which {noun} {has}|which {nouns} are there {f}|{ask} {nouns} {f}") * 4
        if (verb := spell_name(column.name)).endswith(" by"):
            templates += [
                f"who {verb.removesuffix(' by').replace('{', '').replace('}', '')} the {{noun}} {{f}}"
            ] * 8
        elif word := self._find_question_word(column):
            templates += [
                f"{word} was the {{noun}} {{f}}",
                f"{word} is the {{s}} {{f}}",
                f"{word} {{has}}",
            ] * 3
        return self._fill(templates, **parts)

    def _ask_count(self) -> str:
        """Phrase a count of rows or of distinct values, such as `how many orders are there ...`."""
        filters = self._phrase_filters()
        counted = self.query.argument
        if counted is not None:
            templates = "how many different {x} are there {f}|{ask} number of distinct {x} {f}"
            return self._fill(templates, x=make_plural(self._name_column(counted)), f=filters)
        templates = (
            "how many {x} are there {f}|how many {x} {f}|how many {x} are listed {f}|{ask} number of {x} {f}|"
            "{ask} total number of {x} {f}|count the {x} {f}"
        )
        if self.query.filters:
            templates += (
                "|how many {x} {has}|how many {x} {has}|{f}, how many {x} were there|how many times {f}"
            )
        return self._fill(templates, x=make_plural(self.noun), f=filters, has=self._phrase_predicate("have"))

    def _ask_aggregate(self) -> str:
        """Phrase an ungrouped MIN, MAX, SUM or AVG, such as `what is the average price ...`."""
        assert self.query.argument is not None
        templates = "{ask} {a} {s} {f}|{ask} {a} {s} {f}|{ask} {a} {s} of the {nouns} {f}"
        if self.query.filters:
            templates += "|{f}, what is the {a} {s}|{ask} {a} {s} {f}"
            if self.query.aggregate in ("MIN", "MAX") and not self.query.joins:
                templates += "|which {s} is the {a} one {f}"
        name = self._name_column(self.query.argument)
        function = self._name_function(self.query.argument)
        if (
            self.query.argument.kind == "number"
            and not function.startswith("sum")
            and self.rng.random() < _P_AMOUNT_OF
        ):
            name = f"{choose(self.rng, ['number', 'amount'])} of {name}"
        return self._fill(templates, a=function, s=name, f=self._phrase_filters())

    def _ask_order(self) -> str:
        """Phrase a sorted query: the top row, the top n rows, or all rows in order."""
        query = self.query
        column = self.query.selected[0]
        assert query.order is not None
        name = self.noun if self._is_label(column) else self._name_column(column)
        extreme = self._name_function(query.order, "MAX" if query.direction == "DESC" else "MIN")
        adjectives = _find_adjectives(query.order)
        if query.limit == 1 and adjectives and self.rng.random() < _P_SUPERLATIVE:
            extreme = self._fill(adjectives[1 if query.direction == "DESC" else 2])
            templates = "{ask} {a} {s} {f}|which {s} {f} is the {a}"
        elif query.limit == 1:
            templates = (
                "which {s} {f} has the {a} {o}|{ask} {s} with the {a} {o} {f}|what {s} had the {a} {o} {f}"
            )
        elif query.limit:
            templates = "{ask} {n} {many} {f} with the {a} {o}|which {n} {many} {f} have the {a} {o}"
        else:
            templates = "{ask} {many} {f} sorted by {o}, {a} first|list the {many} {f} in {way} order of {o}"
        way = "descending" if query.direction == "DESC" else "ascending"
        parts = {"a": extreme, "o": self._name_column(query.order), "n": str(query.limit), "way": way}
        return self._fill(templates, s=name, many=make_plural(name), f=self._phrase_filters(), **parts)

    def _ask_groups(self) -> str:
        """Phrase a GROUP BY query: an aggregate for each group, or the group with the highest or lowest one."""
        query = self.query
        parts = {"g": self._name_column(query.selected[0]), "f": self._phrase_filters()}
        if query.argument is None:
            measure = f"number of {make_plural(self.noun)}"
            listing = "|how many {nouns} {f} are there in each {g}"
            top = "|which {g} has the {most} {nouns} {f}"
        else:
            measure = f"{self._name_function(query.argument)} {self._name_column(query.argument)}"
            listing = top = ""
        if not query.direction:
            templates = "{ask} {m} {f} for each {g}|{ask} {m} per {g} {f}|for each {g}, what is the {m} {f}"
            return self._fill(templates + listing, m=measure, **parts)
        extreme, most = ("highest", "most") if query.direction == "DESC" else ("lowest", "fewest")
        templates = "which {g} has the {a} {m} {f}|{ask} {g} with the {a} {m} {f}"
        return self._fill(templates + top * 2, a=extreme, most=most, m=measure, **parts)

    def _phrase_filters(self) -> str:
        """Return all WHERE conditions as one phrase, such as `with city Lyon and age over 30`; empty without any."""
        phrases = list(map(self._phrase_filter, self.query.filters))
        if (
            len(phrases) > 1 and self.rng.random() < _P_ONE_PREPOSITION
        ):  # only the first keeps its preposition
            phrases[1:] = [
                re.sub(r"^(with|when|where|that ha[sd]|having|if) ", "", one) for one in phrases[1:]
            ]
            return choose(self.rng, [" and ", ", and "]).join(phrases)
        return choose(self.rng, [" and ", " and ", ", and ", " "]).join(phrases)

    def _phrase_predicate(self, verb: str = "has") -> str:
        """Return the filters as a predicate, such as `has a price of 3`."""
        phrases = self._phrase_filters()
        verb = choose(self.rng, [verb, verb, "had"])
        predicate, count = re.subn(r"^(with|that ha[sd]|that have|having) ", f"{verb} ", phrases)
        if count:
            return predicate
        return f"were {phrases}" if verb == "have" else f"was {phrases}"

    def _phrase_filter(self, condition: Filter) -> str:
        """Return a random phrase for one WHERE condition, such as `with a price under 3`."""
        column = condition.column
        operator = condition.operator
        name = self._name_column(column)
        value = " and ".join(map(self._spell, condition.values))
        if operator in _MISSING:
            return self._fill(_MISSING[operator], c=name)
        if column.kind == "flag":
            state = ("" if condition.values[0] else "not ") + re.sub(
                r"^(is|has) ", "", name, flags=re.IGNORECASE
            )
            return self._fill("that are {c}|that is {c}|marked as {c}", c=state)
        if operator == "=":
            if self._is_implied(condition) and self.rng.random() < _P_IMPLIED_COLUMN:
                is_time = column.kind in ("year", "date")
                return self._fill(["in {v}", "on {v}", "for {v}"] if is_time else _BARE, v=value)
            if name.endswith(" by"):
                return f"{name} {value}"
            if self.rng.random() < _P_QUOTED_VALUE:
                value = f'"{value}"'
            return self._fill(_EQUALITIES, c=name, v=value)
        if column.kind == "date" or (column.kind == "year" and self.rng.random() < _P_YEAR_AS_TIME):
            relation = self._fill(_TIME_COMPARISONS[operator])
            is_only = sum(other.kind == column.kind for other in self.table.columns) == 1
            if is_only and column.table == self.table.name and self.rng.random() < _P_IMPLIED_TIME_COLUMN:
                return f"{relation} {value}"
            return self._fill(_RANGES[:5], c=name, o=relation, v=value)
        return self._fill(_RANGES, c=name, o=self._fill(_COMPARISONS[operator]), v=value)

    def _name_function(self, column: Column, function: str = "") -> str:
        """Return a random word for an aggregate function, by default the query's: `highest`, or `latest` for dates."""
        function = function or self.query.aggregate
        is_time = column.kind in ("year", "date") and function in _TIME_FUNCTIONS
        return self._fill((_TIME_FUNCTIONS if is_time else _FUNCTIONS)[function])

    def _name_column(self, column: Column) -> str:
        """Return a column's name as words, at times cut to an unambiguous part. A joined column names its table."""
        words = spell_name(column.name).split()
        if len(words) > 1 and words[-1] != "by" and self.rng.random() < _P_SHORTEN_NAME:
            others = [
                spell_name(one.name) for one in self.schema.tables[column.table].columns if one != column
            ]
            count = int(self.rng.integers(1, len(words)))
            part = words[:count] if self.rng.random() < _P_KEEP_NAME_START else words[-count:]
            if len("".join(part)) > 3 and not any(set(part) <= set(other.split()) for other in others):
                words = part
        name = " ".join(words)
        if column.table != self.table.name:
            noun = make_singular(spell_name(column.table))
            link = self.query.joins[-1]
            role = spell_name(link.columns[0]).removesuffix(" id") if link.parent == column.table else noun
            is_shared = (
                sum((one.child, one.parent) == (link.child, link.parent) for one in self.schema.links) > 1
            )
            owner = role if is_shared else noun
            name = owner if self._is_label(column) else f"{owner} {name.removeprefix(f'{noun} ')}"
        return name.title() if self.capitalizes_names else name

    def _spell(self, cell: Cell) -> str:
        """Return a cell as text, in the letter case that was drawn for this question."""
        return self.recase_value(cell) if isinstance(cell, str) else spell_cell(cell)

    def _is_label(self, column: Column) -> bool:
        """Return whether a column is its row's name or title, so that the table's noun can stand for it."""
        is_named = self.is_named or column.table != self.table.name
        return is_named and is_label_column(column.table, column.name)

    def _is_implied(self, condition: Filter) -> bool:
        """Return whether an equality's value occurs in only its own column, so that a question can omit the column."""
        if condition.operator != "=" or condition.column.kind not in ("text", "year", "date"):
            return False
        tables = [frozenset((link.child, link.parent)) for link in self.schema.links]
        if any(tables.count(frozenset((link.child, link.parent))) > 1 for link in self.query.joins):
            return False
        text = spell_cell(condition.values[0])
        table = self.schema.tables[condition.column.table]
        return len(text) > 3 and list(find_values(self.schema, [table], text)) == [condition.column]

    def _find_question_word(self, column: Column) -> str:
        """Return the question word (when, who or where) that fits this column and no unused one, or an empty string."""
        for word, hints in _QUESTION_WORDS.items():
            fitting = [
                other
                for other in self.table.columns
                if set(spell_name(other.name).split()) & set(hints.split())
                or (word == "when" and other.kind in ("date", "year"))
                if other == column or other not in self.query.columns
            ]
            if fitting == [column]:
                return word
        return ""


def _find_adjectives(column: Column) -> tuple[str, ...]:
    """Return the adjective and both superlatives for a column's name, such as old, oldest, youngest; or none."""
    words = set(spell_name(column.name).split())
    return next((forms for hints, forms in _ADJECTIVES.items() if words & set(hints.split())), ())
