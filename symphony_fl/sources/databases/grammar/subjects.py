"""The subject of a question: a table's rows under conditions, as a noun phrase and as FROM and WHERE."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.grammar.wording import Wording, find_entry, pluralize
from symphony_fl.sources.databases.names import is_label_column, quote_cell, quote_name, spell_name
from symphony_fl.sources.databases.resolver import find_column, find_paths, list_links
from symphony_fl.sources.databases.schema import Column, is_nameable
from symphony_fl.sources.databases.shapes import NoQuery, choose

ORDERED = ("number", "year", "date")
_MODIFIERS = {  # by a condition's role: the words between the noun and the condition
    "is": "[||that {be}|who {be}|which {be}]",
    "has": "[with|with|that {have}|who {have}|having]",
    "lacks": "[without|that {do} not have|who {do} not have|that never <did>]",
    "where": "[whose|whose|where the|for which the]",
}
_PREDICATES = {"is": "[are|were]", "pre": "are", "has": "[have|have|had]", "lacks": "do not have"}


class Condition(NamedTuple):
    """A condition as SQL, and as words that start with their grammatical role."""

    sql: str
    words: str


class Subject:
    """Rows of `table`. `may_repeat` allows joins that repeat them, which would falsify counts and sums."""

    def __init__(self, wording: Wording, table: str, *, may_repeat: bool = False) -> None:
        self.wording, self.schema, self.rng = wording, wording.schema, wording.rng
        self.table, self.noun, self.may_repeat = table, wording.name_table(table), may_repeat
        self.row = int(self.rng.integers(2**31))  # its cells meet the equalities
        self.paths = find_paths(self.schema, (table,))
        self.used: list[Column] = []
        self.conditions: list[Condition] = []
        self.connective = "AND"
        self.joins: dict[str, str] = {}  # that the model must write, by table
        self.roles: dict[str, str] = {}  # of tables that several keys lead to

    def list_related(self, *, to_many: bool) -> list[str]:
        """Return the tables of which a row has many rows, or else one. Nearer ones are listed more often."""
        tables = []
        for table, path in self.paths.items():
            links = [list_links(self.schema, *pair) for pair in pairwise(path)]
            steps = "".join(
                "u" if one[0].parent == far else "d" for one, far in zip(links, path[1:], strict=True)
            )
            is_clear = len(links) == 1 or all(len(one) == 1 for one in links)
            if is_clear and re.fullmatch("dd?u?" if to_many else "u{1,3}", steps):
                tables += [table] * (4 - len(steps))
        return [table for table in tables if self.schema.tables[table].size]

    def take(self, accepts: Callable[[Column], object], far: float = 0.0, table: str = "") -> Column:
        """Return an unused column, from a related table with probability `far`. Names are the likeliest."""
        if not table and self.wording.flip(far):
            tables = self.list_related(to_many=False) + self.list_related(to_many=True) * self.may_repeat
            table = choose(self.rng, tables or [self.table])
        columns: list[Column] = []
        for column in self.schema.tables[table or self.table].columns:
            is_link = any(
                one.child == column.table and column.name in one.columns for one in self.schema.links
            )
            is_key = column.kind == "key"
            if column not in self.used and accepts(column) and not (is_key and column.table != self.table):
                columns += [column] * (1 if is_link else 2 if is_key else 10 if is_name(column) else 4)
        self.used.append(column := choose(self.rng, columns))
        if column.table != self.table and len(list_links(self.schema, self.table, column.table)) > 1:
            self.join(column.table)
        return column

    def join(self, table: str) -> None:
        """Name a table in FROM, with its key if there is a choice."""
        if table not in self.joins:
            self.joins[table] = f" JOIN {quote_name(table)}"
            if len(links := list_links(self.schema, self.table, table)) > 1:
                self.joins[table] += f" ON {(link := choose(self.rng, links)).to_sql()}"
                self.roles[table] = spell_name(link.columns[0]).removesuffix(" id")

    def refer(self, column: Column) -> str:
        """Return a column as SQL, with its table only if the bare name means another one."""
        is_clear = find_column(self.schema, (self.table,), column.name) == column
        return ("" if is_clear else f"{quote_name(column.table)}.") + quote_name(column.name)

    def name(self, column: Column) -> str:
        """Return a column as words, which say whose it is if that is unclear."""
        name = self.wording.name_column(column)
        if column.table == self.table:
            return name
        owner = self.roles.get(column.table) or self.wording.name_table(column.table)
        is_clear = column.table not in self.roles and "." not in self.refer(column)
        if is_label_column(column.table, column.name) and self.wording.flip(0.4):
            return owner
        if is_clear and self.wording.flip(0.6):
            return spell_name(column.name)
        return name if owner in name else f"{owner} {name}"

    def get_cell(self, column: Column, offset: int = 0) -> Cell:
        """Return the value of the subject's row, or of a later one. Raises NoQuery if a question cannot name it."""
        cell = column.cells[(self.row + offset) % len(column.cells)]
        if not is_nameable(cell):
            raise NoQuery
        return str(cell)[:10] if column.kind == "date" else cell

    def restrict(self, *counts: int) -> Subject:
        """Add as many conditions of any kind as one of `counts` says."""
        kinds = (
            [self.equate] * 11
            + [self.compare] * 6
            + [self.relate, self.offer, self.offer, self.exclude, self.match]
        )
        self.conditions += [choose(self.rng, kinds)() for _ in range(choose(self.rng, counts))]
        self.connective = "OR" if len(self.conditions) == 2 and self.wording.flip(0.15) else "AND"
        return self

    def equate(self, column: Column | None = None, offset: int = 0) -> Condition:
        """Draw `column = value`."""
        kinds = ("text", "year", "flag", *(("number", "key", "date") if self.wording.flip(0.3) else ()))
        column = column or self.take(lambda one: one.kind in kinds, 0.4)
        cell, name = self.get_cell(column, offset), self.refer(column)
        sql = f"{f'date({name})' if column.has_times else name} = {quote_cell(cell)}"
        values = {str(one).lower() for one in column.cells if one is not None}
        if column.kind == "flag" or any(
            values <= set(one.split()) for one in ("t f", "y n", "yes no", "true false")
        ):
            state = re.sub(r"^(is|has|if) | (yn|flag)$", "", spell_name(column.name))
            role = "is not" if str(cell)[0].lower() in "0fn" else choose(self.rng, ["is", "pre"])
            return Condition(sql, f"{role} {state}")
        if word := (find_entry("codes", column) or {}).get(cell):
            return Condition(sql, f"{choose(self.rng, ['is', 'pre'])} {word}")
        return Condition(sql, self._phrase_value(column, self.wording.spell(cell)))

    def offer(self, connective: str = "OR", table: str = "") -> Condition:
        """Draw two values of one column: either of them, or with AND both."""
        column = self.take(lambda one: one.kind in ("text", "year", "number"), 0.3, table)
        cells = [self.get_cell(column), self.get_cell(column, int(self.rng.integers(1, 50)))]
        if cells[0] == cells[1] or (column.kind == "number" and self.wording.flip(0.7)):
            raise NoQuery
        lead = self.wording.expand("[either |]" if connective == "OR" else "both ")
        words = self._phrase_value(
            column, lead + f" {connective.lower()} ".join(map(self.wording.spell, cells))
        )
        return Condition(
            f" {connective} ".join(f"{self.refer(column)} = {quote_cell(one)}" for one in cells), words
        )

    def exclude(self) -> Condition:
        """Draw `column != value`, or a test for NULL."""
        column = self.take(lambda one: one.kind == "text" or None in one.cells, 0.1)
        if None in column.cells:
            test = choose(self.rng, ["IS NULL", "IS NOT NULL"])
            return Condition(f"{self.refer(column)} {test}", self.wording.fill(test, c=self.name(column)))
        words = self.wording.fill("unequal", c=self.name(column), v=self.wording.spell(self.get_cell(column)))
        return Condition(f"{self.refer(column)} != {quote_cell(self.get_cell(column))}", words)

    def match(self) -> Condition:
        """Draw a LIKE with a part of a cell."""
        column = self.take(lambda one: one.kind == "text", 0.1)
        words, starts = re.findall(r"[^\W\d_]{2,}", str(self.get_cell(column))), self.wording.flip(0.2)
        part = choose(self.rng, words[:1] if starts else words)[: choose(self.rng, [1, 3, 20, 20])]
        text = self.wording.fill("starts" if starts else "contains", c=self.name(column), v=f"'{part}'")
        return Condition(f"{self.refer(column)} LIKE '{'' if starts else '%'}{part}%'", text)

    def compare(self, column: Column | None = None, operator: str = "") -> Condition:
        """Draw a comparison with round numbers or dates."""
        column = column or self.take(lambda one: one.kind in ORDERED, 0.25)
        operator = operator or choose(self.rng, [">"] * 7 + ["<"] * 4 + [">=", ">=", "<=", "BETWEEN"])
        cells = [
            self.get_cell(column, int(self.rng.integers(200))) for _ in range(1 + (operator == "BETWEEN"))
        ]
        name, relation = self.refer(column), operator
        if column.kind == "number":
            cells = [float(f"{float(cell or 0):.{self.rng.integers(1, 3)}g}") for cell in cells]
        elif column.kind == "date" and self.wording.flip(0.6):
            name, cells = f"strftime('%Y', {name})", [str(cell)[:4] for cell in cells]
            operator, relation = (
                ("=", "YEAR") if len(cells) == 1 and self.wording.flip(0.5) else (operator,) * 2
            )
        elif column.has_times:
            name = f"date({name})"
        cells.sort(key=lambda cell: cell or 0)
        words = self._phrase_range(column, relation, " and ".join(map(self.wording.spell, cells)))
        return Condition(f"{name} {operator} {' AND '.join(map(quote_cell, cells))}", words)

    def compare_rows(self) -> Condition:
        """Draw a comparison with the average of all rows, or with the extreme of some."""
        column, operator = self.take(lambda one: one.kind == "number"), choose(self.rng, ">><")
        others, function = Subject(self.wording, self.table), choose(self.rng, ["AVG"] * 3 + ["MIN", "MAX"])
        bound = self.wording.fill("average", c=self.name(column))
        if function != "AVG":
            others.used.append(column)
            bound = f"the {self.wording.fill(function)} {self.name(column)} of {others.restrict(0, 1, 1).describe()}"
            if others.conditions and self.wording.flip(0.5):
                bound = f"{'every' if (function == 'MAX') == (operator == '>') else 'some'} {others.describe(False)}"
        sql = f"{self.refer(column)} {operator} (SELECT {function}({self.refer(column)}) {others.to_sql()})"
        return Condition(sql, self._phrase_range(column, operator, bound))

    def relate(self) -> Condition:
        """Draw the absence or presence of related rows, which have conditions of their own."""
        others = Subject(self.wording, choose(self.rng, self.list_related(to_many=True)))
        others.paths, is_absent = {others.table: [others.table]}, self.wording.flip(0.75)
        others.restrict(0, 0, 1)
        words = self.wording.fill(
            "none" if is_absent else "some", x=others.describe(False), xs=others.describe()
        )
        return Condition(f"{'NOT ' * is_absent}EXISTS (SELECT * {others.to_sql()})", words)

    def describe(self, plural: bool = True) -> str:
        """Return the noun phrase."""
        noun, parts = pluralize(self.noun) if plural else self.noun, []
        verbs = dict(
            zip(("be", "have", "do"), ("are", "have", "do") if plural else ("is", "has", "does"), strict=True)
        )
        for role, _, words in (one.words.partition(" ") for one in self.conditions):
            if role == "pre" and self.connective == "AND":
                noun = f"{words} {noun}"
            else:
                lead = (
                    "that {have}"
                    if role == "has" and words.startswith(("not ", "never "))
                    else _MODIFIERS.get(role, "that {be}")
                )
                parts.append(f"{self.wording.expand(lead).format(**verbs)} {words}")
        return (
            f"{noun} {self.wording.expand(' or ' if self.connective == 'OR' else ' [and|and|] ').join(parts)}"
        )

    def list_slots(self) -> dict[str, str]:
        """Return the subject's words for a template, with the conditions as a predicate in `do`."""
        parts = [one.words.partition(" ") for one in self.conditions]
        verbs = [
            f"{self.wording.expand(_PREDICATES.get(role, 'are there whose'))} {rest}"
            for role, _, rest in parts
        ]
        do = f" {self.connective.lower()} ".join(verbs) or "are there"
        return {
            "noun": self.noun,
            "nouns": pluralize(self.noun),
            "x": self.describe(False),
            "xs": self.describe(),
            "do": do,
        }

    def to_sql(self) -> str:
        """Return the FROM and WHERE clauses."""
        parts = [
            f"({one.sql})" if " OR " in one.sql and self.conditions[1:] else one.sql
            for one in self.conditions
        ]
        where = f" WHERE {f' {self.connective} '.join(parts)}" if parts else ""
        return f"FROM {quote_name(self.table)}{''.join(self.joins.values())}{where}"

    def _phrase_value(self, column: Column, value: str) -> str:
        """Return the words of an equality, at times without the column if its value implies it."""
        if column.table == self.table and is_label_column(column.table, column.name):
            return self.wording.fill("named", c=self.name(column), v=value)
        if column.kind == "year" and self.wording.flip(0.6):
            return self._phrase_range(column, "YEAR", value)
        is_telling = (
            column.kind == "text" and re.search(r"[^\W\d]{3}", value) and column.table not in self.roles
        )
        if is_telling and self.wording.flip(0.45):
            return self.wording.fill("implied", v=value)
        rule = "equal number" if column.kind == "number" else "equal"
        return self._attach(column, lambda name: self.wording.fill(rule, c=name, v=value))

    def _phrase_range(self, column: Column, operator: str, value: str) -> str:
        """Return the words of a comparison, such as `is older than 30`."""
        wording, adjectives = self.wording, find_entry("adjectives", column)
        if column.kind != "number":
            words, kinds = (
                spell_name(column.name),
                [one.kind for one in self.schema.tables[column.table].columns],
            )
            unnamed = wording.expand("[<done>|]") if kinds.count(column.kind) == 1 else f"with {words}"
            verb = next(iter(re.findall(r"\w{3,}ed\b", words)), find_entry("verbs", column) or unnamed)
            bound = wording.fill(f"time {operator}", v=value)
            return self._attach(column, lambda name: wording.fill("time range", c=name, r=bound, verb=verb))
        if adjectives and operator in ("<", ">") and wording.flip(0.6):
            return self._attach(column, lambda _: f"is {adjectives[operator == '<']} than {value}")
        return self._attach(
            column, lambda name: wording.fill("range", c=name, r=wording.fill(operator, v=value))
        )

    def _attach(self, column: Column, phrase: Callable[[str], str]) -> str:
        """Phrase a condition on the column's name; for a related table usually as `of shops with ...`."""
        words = phrase(name := self.name(column))
        if column.table == self.table or (name in words and self.wording.flip(0.25)):
            return words
        owner = Subject(self.wording, column.table)
        owner.noun = self.roles.get(column.table, owner.noun)
        owner.conditions.append(Condition("", phrase(owner.name(column))))
        return self.wording.fill("via", x=owner.describe(False), xs=owner.describe())


def is_name(column: Column) -> bool:
    """Return whether a column holds names or titles, which people ask for most."""
    return column.kind == "text" and spell_name(column.name).endswith(("name", "title"))
