"""The subject of a question: a table's rows under conditions, as a noun phrase and as FROM and WHERE."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.grammar.wording import Wording, find_entry
from symphony_fl.sources.databases.names import is_label_column, quote_cell, quote_name, spell_name
from symphony_fl.sources.databases.resolver import find_column
from symphony_fl.sources.databases.routes import find_plausible_paths, list_links
from symphony_fl.sources.databases.schema import is_nameable
from symphony_fl.sources.databases.shapes import NoQuery, choose
from symphony_fl.sources.databases.tables import Column

ORDERED = ("number", "year", "date")
_MODIFIERS = {  # by a condition's role: the words between the noun and the condition
    "is": "[||that {be}|who {be}|which {be}]",
    "has": "[with|with|that {have}|who {have}|having]",
    "lacks": "[without|that {do} not have|who {do} not have|that never <did>]",
    "where": "[whose|whose|where the|for which the]",
}
_PREDICATES = {"is": "[are|were]", "pre": "are", "has": "[have|have|had]", "lacks": "do not have"}
_PLURAL_VERBS = {"be": "are", "have": "have", "do": "do"}
_SINGULAR_VERBS = {"be": "is", "have": "has", "do": "does"}
_FLAG_SPELLINGS = ({"t", "f"}, {"y", "n"}, {"yes", "no"}, {"true", "false"})
_RELATED_HOPS = 3
_SECOND_VALUE_ROWS = 50  # after the subject's row, from which a second value comes
_BOUND_ROWS = 200  # likewise, for the bound of a comparison

# Relative frequencies of columns
_FOREIGN_KEY_WEIGHT = 1
_KEY_WEIGHT = 2
_OTHER_WEIGHT = 4
_NAME_WEIGHT = 10

# Probabilities that a condition's column comes from a related table
_P_FAR_EQUALITY = 0.4
_P_FAR_TWO_VALUES = 0.3
_P_FAR_COMPARISON = 0.25
_P_FAR_EXCLUSION = 0.1
_P_FAR_LIKE = 0.1

# Probabilities of a condition's parts and wording
_P_OWNER_FOR_LABEL = 0.4  # "the shop" for "the shop name"
_P_OMIT_OWNER = 0.6
_P_OR = 0.15  # between two conditions
_P_EQUATE_ANY_KIND = 0.3  # also numbers, keys and dates
_P_REJECT_TWO_NUMBERS = 0.7
_P_STARTS_WITH = 0.2
_P_YEAR_OF_DATE = 0.6
_P_EXACT_YEAR = 0.5
_P_QUANTIFIER = 0.5  # "every" or "some" for a maximum or minimum
_P_NOT_EXISTS = 0.75
_P_YEAR_AS_TIME = 0.6  # "in 2020"
_P_IMPLIED_COLUMN = 0.45
_P_COMPARATIVE = 0.6  # "older than"
_P_DIRECT_CONDITION = 0.25  # "with shop city Lyon" for "of shops with city Lyon"


class Condition(NamedTuple):
    """A condition as SQL, and as words that start with their grammatical role."""

    sql: str
    words: str


class Subject:
    """Rows of `table`. `may_repeat` allows joins that repeat them, which would falsify counts and sums."""

    def __init__(self, wording: Wording, table: str, *, may_repeat: bool = False) -> None:
        self.wording = wording
        self.schema = wording.schema
        self.rng = wording.rng
        self.table = table
        self.noun = wording.name_table(table)
        self.may_repeat = may_repeat
        self.row = int(self.rng.integers(2**31))  # its cells meet the equalities
        self.paths = find_plausible_paths(self.schema, table, _RELATED_HOPS)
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
            # Each step leads up to a parent (u) or down to a child (d).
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
            tables = self.list_related(to_many=False)
            if self.may_repeat:
                tables += self.list_related(to_many=True)
            table = choose(self.rng, tables or [self.table])
        columns: list[Column] = []
        for column in self.schema.tables[table or self.table].columns:
            is_far_key = column.kind == "key" and column.table != self.table
            if column not in self.used and accepts(column) and not is_far_key:
                columns += [column] * self._weigh(column)
        column = choose(self.rng, columns)
        self.used.append(column)
        if column.table != self.table and len(list_links(self.schema, self.table, column.table)) > 1:
            self.join(column.table)
        return column

    def join(self, table: str) -> None:
        """Name a table in FROM, with its key if there is a choice."""
        if table not in self.joins:
            self.joins[table] = f" JOIN {quote_name(table)}"
            if len(links := list_links(self.schema, self.table, table)) > 1:
                link = choose(self.rng, links)
                self.joins[table] += f" ON {link.to_sql()}"
                self.roles[table] = spell_name(link.columns[0]).removesuffix(" id")

    def refer(self, column: Column) -> str:
        """Return a column as SQL, with its table only if the bare name means another one."""
        if find_column(self.schema, (self.table,), column.name) == column:
            return quote_name(column.name)
        return f"{quote_name(column.table)}.{quote_name(column.name)}"

    def name(self, column: Column) -> str:
        """Return a column as words, which say whose it is if that is unclear."""
        name = self.wording.name_column(column)
        if column.table == self.table:
            return name
        owner = self.roles.get(column.table) or self.wording.name_table(column.table)
        is_clear = column.table not in self.roles and "." not in self.refer(column)
        if is_label_column(column.table, column.name) and self.wording.flip(_P_OWNER_FOR_LABEL):
            return owner
        if is_clear and self.wording.flip(_P_OMIT_OWNER):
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
        self.connective = "OR" if len(self.conditions) == 2 and self.wording.flip(_P_OR) else "AND"
        return self

    def equate(self, column: Column | None = None, offset: int = 0) -> Condition:
        """Draw `column = value`."""
        kinds = ["text", "year", "flag"]
        if self.wording.flip(_P_EQUATE_ANY_KIND):
            kinds += ["number", "key", "date"]
        column = column or self.take(lambda one: one.kind in kinds, _P_FAR_EQUALITY)
        cell = self.get_cell(column, offset)
        name = self.refer(column)
        if column.has_times:
            name = f"date({name})"
        sql = f"{name} = {quote_cell(cell)}"
        values = {str(one).lower() for one in column.cells if one is not None}
        if column.kind == "flag" or any(values <= spellings for spellings in _FLAG_SPELLINGS):
            state = re.sub(r"^(is|has|if) | (yn|flag)$", "", spell_name(column.name))
            role = "is not" if str(cell)[0].lower() in "0fn" else choose(self.rng, ["is", "pre"])
            return Condition(sql, f"{role} {state}")
        if word := (find_entry("codes", column) or {}).get(cell):
            return Condition(sql, f"{choose(self.rng, ['is', 'pre'])} {word}")
        return Condition(sql, self._phrase_value(column, self.wording.spell(cell)))

    def offer(self, connective: str = "OR", table: str = "") -> Condition:
        """Draw two values of one column: either of them, or with AND both."""
        column = self.take(lambda one: one.kind in ("text", "year", "number"), _P_FAR_TWO_VALUES, table)
        cells = [self.get_cell(column), self.get_cell(column, int(self.rng.integers(1, _SECOND_VALUE_ROWS)))]
        if cells[0] == cells[1] or (column.kind == "number" and self.wording.flip(_P_REJECT_TWO_NUMBERS)):
            raise NoQuery
        lead = self.wording.expand("[either |]" if connective == "OR" else "both ")
        values = f" {connective.lower()} ".join(map(self.wording.spell, cells))
        sql = f" {connective} ".join(f"{self.refer(column)} = {quote_cell(one)}" for one in cells)
        return Condition(sql, self._phrase_value(column, lead + values))

    def exclude(self) -> Condition:
        """Draw `column != value`, or a test for NULL."""
        column = self.take(lambda one: one.kind == "text" or None in one.cells, _P_FAR_EXCLUSION)
        if None in column.cells:
            test = choose(self.rng, ["IS NULL", "IS NOT NULL"])
            return Condition(f"{self.refer(column)} {test}", self.wording.fill(test, c=self.name(column)))
        words = self.wording.fill("unequal", c=self.name(column), v=self.wording.spell(self.get_cell(column)))
        return Condition(f"{self.refer(column)} != {quote_cell(self.get_cell(column))}", words)

    def match(self) -> Condition:
        """Draw a LIKE with a part of a cell."""
        column = self.take(lambda one: one.kind == "text", _P_FAR_LIKE)
        words = re.findall(r"[^\W\d_]{2,}", str(self.get_cell(column)))
        starts = self.wording.flip(_P_STARTS_WITH)
        word = choose(self.rng, words[:1] if starts else words)
        length = choose(self.rng, [1, 3, 20, 20])
        part = word[:length]
        pattern = f"{part}%" if starts else f"%{part}%"
        text = self.wording.fill("starts" if starts else "contains", c=self.name(column), v=f"'{part}'")
        return Condition(f"{self.refer(column)} LIKE '{pattern}'", text)

    def compare(self, column: Column | None = None, operator: str = "") -> Condition:
        """Draw a comparison with round numbers or dates."""
        column = column or self.take(lambda one: one.kind in ORDERED, _P_FAR_COMPARISON)
        operator = operator or choose(self.rng, [">"] * 7 + ["<"] * 4 + [">=", ">=", "<=", "BETWEEN"])
        count = 2 if operator == "BETWEEN" else 1
        cells = [self.get_cell(column, int(self.rng.integers(_BOUND_ROWS))) for _ in range(count)]
        name = self.refer(column)
        relation = operator
        if column.kind == "number":
            cells = [float(f"{float(cell or 0):.{self.rng.integers(1, 3)}g}") for cell in cells]
        elif column.kind == "date" and self.wording.flip(_P_YEAR_OF_DATE):
            name = f"strftime('%Y', {name})"
            cells = [str(cell)[:4] for cell in cells]
            if count == 1 and self.wording.flip(_P_EXACT_YEAR):
                operator = "="
                relation = "YEAR"
        elif column.has_times:
            name = f"date({name})"
        cells.sort(key=lambda cell: cell or 0)
        words = self.phrase_range(column, relation, " and ".join(map(self.wording.spell, cells)))
        return Condition(f"{name} {operator} {' AND '.join(map(quote_cell, cells))}", words)

    def compare_rows(self) -> Condition:
        """Draw a comparison with the average of all rows, or with the extreme of some."""
        column = self.take(lambda one: one.kind == "number")
        operator = choose(self.rng, ">><")
        others = Subject(self.wording, self.table)
        function = choose(self.rng, ["AVG"] * 3 + ["MIN", "MAX"])
        bound = self.wording.fill("average", c=self.name(column))
        if function != "AVG":
            others.used.append(column)
            extreme = f"{self.wording.fill(function)} {self.name(column)}"
            others.restrict(0, 1, 1)
            bound = f"the {extreme} of {others.describe()}"
            if others.conditions and self.wording.flip(_P_QUANTIFIER):
                quantifier = "every" if (operator, function) in ((">", "MAX"), ("<", "MIN")) else "some"
                bound = f"{quantifier} {others.describe(plural=False)}"
        sql = f"{self.refer(column)} {operator} (SELECT {function}({self.refer(column)}) {others.to_sql()})"
        return Condition(sql, self.phrase_range(column, operator, bound))

    def relate(self) -> Condition:
        """Draw the absence or presence of related rows, which have conditions of their own."""
        others = Subject(self.wording, choose(self.rng, self.list_related(to_many=True)))
        others.paths = {others.table: [others.table]}
        is_absent = self.wording.flip(_P_NOT_EXISTS)
        others.restrict(0, 0, 1)
        rule = "none" if is_absent else "some"
        test = "NOT EXISTS" if is_absent else "EXISTS"
        words = self.wording.fill(rule, x=others.describe(plural=False), xs=others.describe())
        return Condition(f"{test} (SELECT * {others.to_sql()})", words)

    def describe(self, plural: bool = True) -> str:
        """Return the noun phrase."""
        noun = self.wording.name_rows(self.noun) if plural else self.noun
        verbs = _PLURAL_VERBS if plural else _SINGULAR_VERBS
        parts = []
        for condition in self.conditions:
            role, _, words = condition.words.partition(" ")
            if role == "pre" and self.connective == "AND":
                noun = f"{words} {noun}"
                continue
            if role == "has" and words.startswith(("not ", "never ")):
                lead = "that {have}"
            else:
                lead = _MODIFIERS.get(role, "that {be}")
            parts.append(f"{self.wording.expand(lead).format(**verbs)} {words}")
        conjunction = self.wording.expand(" or " if self.connective == "OR" else " [and|and|] ")
        return f"{noun} {conjunction.join(parts)}"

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
            "nouns": self.wording.name_rows(self.noun),
            "x": self.describe(plural=False),
            "xs": self.describe(),
            "do": do,
        }

    def to_sql(self) -> str:
        """Return the FROM and WHERE clauses."""
        parts = [
            f"({one.sql})" if " OR " in one.sql and self.conditions[1:] else one.sql
            for one in self.conditions
        ]
        sql = f"FROM {quote_name(self.table)}" + "".join(self.joins.values())
        if parts:
            sql += " WHERE " + f" {self.connective} ".join(parts)
        return sql

    def _weigh(self, column: Column) -> int:
        """Return the relative frequency with which questions use a column."""
        if any(link.child == column.table and column.name in link.columns for link in self.schema.links):
            return _FOREIGN_KEY_WEIGHT
        if column.kind == "key":
            return _KEY_WEIGHT
        return _NAME_WEIGHT if is_name(column) else _OTHER_WEIGHT

    def _phrase_value(self, column: Column, value: str) -> str:
        """Return the words of an equality, at times without the column if its value implies it."""
        if column.table == self.table and is_label_column(column.table, column.name):
            return self.wording.fill("named", c=self.name(column), v=value)
        if column.kind == "year" and self.wording.flip(_P_YEAR_AS_TIME):
            return self.phrase_range(column, "YEAR", value)
        is_telling = (
            column.kind == "text" and re.search(r"[^\W\d]{3}", value) and column.table not in self.roles
        )
        if is_telling and self.wording.flip(_P_IMPLIED_COLUMN):
            return self.wording.fill("implied", v=value)
        rule = "equal number" if column.kind == "number" else "equal"
        return self._attach(column, lambda name: self.wording.fill(rule, c=name, v=value))

    def phrase_range(self, column: Column, operator: str, value: str) -> str:
        """Return the words of a comparison, such as `is older than 30`."""
        wording = self.wording
        adjectives = find_entry("adjectives", column)
        if column.kind != "number":
            words = spell_name(column.name)
            kinds = [one.kind for one in self.schema.tables[column.table].columns]
            unnamed = wording.expand("[<done>|]") if kinds.count(column.kind) == 1 else f"with {words}"
            verb = next(iter(re.findall(r"\w{3,}ed\b", words)), find_entry("verbs", column) or unnamed)
            bound = wording.fill(f"time {operator}", v=value)
            return self._attach(column, lambda name: wording.fill("time range", c=name, r=bound, verb=verb))
        if adjectives and operator in ("<", ">") and wording.flip(_P_COMPARATIVE):
            comparative = adjectives[0] if operator == ">" else adjectives[1]
            return self._attach(column, lambda _: f"is {comparative} than {value}")
        return self._attach(
            column, lambda name: wording.fill("range", c=name, r=wording.fill(operator, v=value))
        )

    def _attach(self, column: Column, phrase: Callable[[str], str]) -> str:
        """Phrase a condition on the column's name; for a related table usually as `of shops with ...`."""
        name = self.name(column)
        words = phrase(name)
        if column.table == self.table or (name in words and self.wording.flip(_P_DIRECT_CONDITION)):
            return words
        owner = Subject(self.wording, column.table)
        owner.noun = self.roles.get(column.table, owner.noun)
        owner.conditions.append(Condition("", phrase(owner.name(column))))
        return self.wording.fill("via", x=owner.describe(plural=False), xs=owner.describe())


def is_name(column: Column) -> bool:
    """Return whether a column holds names or titles, which people ask for most."""
    return column.kind == "text" and spell_name(column.name).endswith(("name", "title"))
