"""Signs that a query does not match its question. A small model often drops a part of a question, or adds one."""

from __future__ import annotations

import re
from collections import Counter
from typing import Any, NamedTuple

from sqlglot import exp

from symphony_fl.learning.executors.sql import parse
from symphony_fl.sources.databases.grammar.wording import MONTHS, NUMBERS, find_entry, load_phrases
from symphony_fl.sources.databases.linking import MAX_VALUES, find_values, list_terms
from symphony_fl.sources.databases.names import Words, contains_words, spell_name, split_words
from symphony_fl.sources.databases.resolver import Resolved
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.syntax import convert_quoted_texts
from symphony_fl.sources.databases.tables import Column, Table

# In log-odds; near the weights of a log-linear fit on four databases of Spider.
PENALTIES = {
    "missing name": 1.2,
    "added name": 1.0,
    "missing value": 2.2,
    "added value": 1.2,
    "name for a key": 2.2,
    "missing operation": 2.0,
    "added operation": 0.5,
    "added table": 1.0,
    "unnamed groups": 1.5,
    "repetition": 1.0,
    "guess": 1.0,
    "empty": 1.2,
    "repair": 0.4,
}
_HIGH = "most|max|maximum|(high|larg|great|bigg|long|heavi|tall)est"
_LOW = "least|min|minimum|(low|small|few|short|light|cheap)est"
_MORE = (
    "above|over(?! (all|the|time)\\b)|after|exceed\\w*|at_least|"
    "(more|greater|higher|larger|bigger|longer|later)( \\w+){0,2} than"
)
_LESS = "below|under|before|at_most|(less|fewer|lower|smaller|shorter|earlier)( \\w+){0,2} than"
_EXTREME = "\\w+est|most|least|top|first|last|worst"
_SORT = "sort\\w*|order|ordered|rank\\w*|alphabetic\\w*"
_RATIO = "ratios?|proportions?|fractions?|percentages?"
_ORDERS = {  # whose superlatives name a direction, and ask for no extreme
    "descending": f"({_HIGH})( \\w+){{0,3}} to (the )?({_LOW})|({_HIGH}) first$",
    "ascending": f"({_LOW})( \\w+){{0,3}} to (the )?({_HIGH})|({_LOW}) first$",
    "sorted directed": "\\w+est to (the )?\\w+est",  # "oldest" can be the highest age or the lowest date
}

_MARKED = re.compile(r"(?<!\w)[\"'“‘]([^\"'“”‘’]+)[\"'”’](?!\w)|(?<=[\w,] )([A-Z]\w{2,})")


class _Cue(NamedTuple):
    """An operation, as regular expressions.

    Attributes
    ----------
    sql : matches a lower-case query that has the operation
    asking : English words that require it; by default none
    allowing : further words that justify it; by default all
    """

    sql: str
    asking: str = ""
    allowing: str = ".*"


_CUES = {
    "average": _Cue(sql=r"avg\(", asking="average|mean", allowing=f"avg|share|{_RATIO}"),
    "division": _Cue(sql=r" / |avg\(", asking=f"{_RATIO}|divided"),
    "all columns": _Cue(sql=r"^select \*", allowing="info\\w*|details?|everything|data|records?|rows?"),
    "sum": _Cue(
        sql=r"sum\(",
        allowing=f"sum|total|many|much|number|combined|overall|most|top|share|{_RATIO}",
    ),
    "sum or addition": _Cue(sql=r"sum\(| \+ ", asking="sum|(?<!in )total(?! (number|count))"),
    "count": _Cue(
        sql=r"count\(",
        allowing="many|numbers?|counts?|most|least|fewest|than|at_\\w+|more|only|exactly|often|frequen\\w+|"
        f"share|{_RATIO}",
    ),
    "count or sum as output": _Cue(
        sql=r"^select((?! from ).)*(count|sum)\(",
        asking="how many|count|(the|total) number of",
    ),
    "maximum or descending order": _Cue(
        sql=r"max\(| desc\b",
        asking=f"{_HIGH}|descending|decreasing|reverse\\w*",
        allowing=f"(?!{_LOW})({_EXTREME})|high|old|desc|directed|any|all",
    ),
    "minimum or ascending order": _Cue(
        sql=r"min\(|order by (?!.* desc\b)",
        asking=f"{_LOW}|ascending|increasing",
        allowing=f"(?!{_HIGH})({_EXTREME})|{_SORT}|any",
    ),
    "limit": _Cue(sql=r" limit ", allowing=f"{_EXTREME}|{_HIGH}|{_LOW}"),
    "extreme": _Cue(sql=r" limit |max\(|min\(", asking=f"{_HIGH}|{_LOW}|(old|young|earli|lat|new)est"),
    "order": _Cue(sql=r"order by", asking="sort\\w*|ordered by|order of|alphabetic\\w*|\\w+scending"),
    "groups": _Cue(
        sql=r"group by",
        allowing=f"each|every|per|by|different|than|at_\\w+|more|only|exactly|and the|{_EXTREME}",
    ),
    "groups unless nothing is aggregated": _Cue(
        sql=r"group by|^(?!.*(count|sum|avg|min|max)\()",
        asking="each|per",
    ),
    "negation": _Cue(
        sql=r" not |<>|except|is null",
        asking="not|no|never|without|except|t",
        allowing="other|missing|unknown|known|empty",
    ),
    "alternatives": _Cue(
        sql=r" or | in \((?!select)|union",
        asking="or(?! (more|less|fewer|later|earlier|equal))",
        allowing="and",
    ),
    "distinct values": _Cue(sql=r"distinct|group by", asking="distinct|different|unique"),
    "text pattern": _Cue(
        sql=r" like ",
        asking="contain\\w*|substring|letters?",
        allowing="words?|start\\w*|begin\\w*|end\\w*|like|includ\\w*|in (its|their)",
    ),
    "greater": _Cue(sql=r" >=? ", asking=_MORE, allowing=f"(?!{_LESS})\\w+er|more|since|no|not"),
    "less": _Cue(sql=r" <=? ", asking=_LESS, allowing=f"(?!{_MORE})\\w+er|less|until|prior|up to|no|not"),
    "inclusive bound": _Cue(
        sql=r" [<>]= ",
        asking="at_least (?!one|1)\\w+|at_most|or (more|less|fewer)(?! than)",
        allowing="at_least|or|no|not|since|up to|between",
    ),
    "range": _Cue(sql=r" between ", asking="between( \\w+){0,2} \\d\\w*", allowing="between|from|range"),
    "intersection": _Cue(sql=r"intersect", asking="both", allowing="and|also"),
}


class Question:
    """The words of a question, and the names and cells of `tables` that it mentions."""

    def __init__(self, schema: Schema, tables: list[Table], text: str) -> None:
        self.schema = schema
        self.words = self._written = split_words(text)
        self.terms = list_terms(text, has_topics=False)
        self.text = re.sub(r"\bat (least|most)\b", r"at_\1", " ".join(self.words))
        for order, pattern in _ORDERS.items():
            self.text = re.sub(rf"\b({pattern})\b", order, self.text)
        self.words += tuple(str(NUMBERS.index(word)) for word in self.words if word in NUMBERS)
        months = [f"{number:02}" for number, name in enumerate(MONTHS, start=1) if name in self.words]
        self.cells = [
            (column, cell)
            for column, cells in find_values(schema, tables, text).items()
            for cell in cells
            if isinstance(cell, str) and (cell in text or not cell.isupper())  # the code ARE is not the word
        ][:MAX_VALUES]
        self.tables = [one.name for one in tables if list_terms(one.name, has_topics=False) <= self.terms]
        self.values = {split_words(cell) for _, cell in self.cells}
        self.values |= {(word,) for word in self.words if word[0].isdigit() and word != "1"}
        self.words += tuple(months)
        columns = [column for table in tables for column in table.columns]
        names = [list_terms(name, has_topics=False) for one in columns for name in (one.table, one.name)]
        self.named = {term for terms in names if 2 * len(terms & self.terms) >= len(terms) for term in terms}
        self.named &= self.terms
        known = frozenset().union(*names)
        marked = [
            one
            for match in _MARKED.findall(text)
            for one in match
            if list_terms(one, has_topics=False) - known
        ]
        self._marked = set(map(split_words, marked))

    def has_cue(self, pattern: str) -> bool:
        """Return whether whole words of the question match a regular expression."""
        return _has_cue(pattern, self.text)

    def list_ignored_values(self, query: Resolved) -> list[str]:
        """Return the question's cells, numbers, and quoted or capitalized texts that a query does not use.

        A text that is not a cell counts as used if the query may have reworded it, as `France` rewords "French".
        """
        tree = convert_quoted_texts(self.schema, parse(query.outline or query.sql))
        literals = list(tree.find_all(exp.Literal))
        texts = [split_words(node.name) for node in literals if node.is_string and _is_value(node)]
        is_verbatim = all(contains_words(self._written, text) for text in texts if text)
        used = [split_words(node.name) for node in literals]
        names = {node.name for node in tree.find_all(exp.Identifier)}
        values = self.values | self._marked if is_verbatim else self.values
        return sorted(" ".join(value) for value in values if not _uses_value(value, used, names))

    def count_mismatches(self, query: Resolved) -> Counter[str]:
        """Count the names, values and operations that a query misses or adds. Raises SqlError if it is malformed."""
        tree = convert_quoted_texts(self.schema, parse(query.outline or query.sql))
        for join in tree.find_all(exp.Join):
            join.set("on", None)
        used = " ".join(node.name for node in tree.find_all(exp.Identifier, exp.Literal))
        literals = [split_words(node.name) for node in tree.find_all(exp.Literal) if _is_value(node)]
        constants = [split_words(node.name) for node in tree.find_all(exp.Literal) if _is_operand(node)]
        shown = {node.name.lower() for node in tree.find_all(exp.Column) if not _is_implied(node)}
        counts: Counter[str] = Counter()
        counts["missing name"] = len(self.named - list_terms(used, has_topics=False))
        counts["added name"] = sum(
            not self._mentions(one) for one in set(query.columns) if one.name.lower() in shown
        )
        counts["missing value"] = sum(
            not _uses_value(value, literals + constants, shown) for value in self.values
        )
        counts["added value"] = sum(not self._has_value(literal) for literal in literals)
        counts["name for a key"] = sum(bool(self.find_named_rows(node)) for node in tree.find_all(exp.EQ))
        counts["repetition"] = len(tree.selects) - len(set(tree.selects))
        owners = {name.lower() for name in (*self.tables, *(column.table for column in query.columns))}
        starts = [node.name.lower() for node in tree.find_all(exp.From) if self.schema.find_table(node.name)]
        counts["added table"] = sum(name not in owners for name in starts)
        counts["unnamed groups"] = bool(tree.args.get("group")) and all(
            one.find(exp.AggFunc) for one in tree.selects
        )
        counts.update(self._compare_operations(tree, used))
        return counts

    def find_named_rows(self, equality: Any) -> list[Column]:
        """Return the columns that hold a text which a foreign key is wrongly equated with.

        In `country_id = 'Peru'`, the text names a row of the table that the key refers to.
        """
        key = equality.this
        if not (isinstance(key, exp.Column) and equality.expression.is_string):
            return []
        text = equality.expression.name
        holders = [column for column, cell in self.cells if cell.casefold() == text.casefold()]
        if any(column.name.lower() == key.name.lower() for column in holders):
            return []
        parents = {}
        for link in self.schema.links:
            if [name.lower() for name in link.columns] == [key.name.lower()]:
                parents[link.parent] = link.targets[0]
        if any(parents.get(column.table) == column.name for column in holders):
            return []
        return [column for column in holders if column.table in parents]

    def _compare_operations(self, tree: Any, used: str) -> Counter[str]:
        """Count the operations that a query misses or adds. `used` holds its names and values."""
        counts: Counter[str] = Counter()
        sql = re.sub(r"'[^']*'|\"[^\"]*\"", "x", tree.sql("sqlite").lower())
        quoted = set(split_words(spell_name(used)))  # `average` asks for nothing if it is a column's name
        rest = " ".join(word for word in self.text.split() if word not in quoted)
        for cue in _CUES.values():
            if re.search(cue.sql, sql):
                is_justified = self.has_cue(cue.asking) or self.has_cue(cue.allowing)
                counts["added operation"] += not is_justified
            else:
                counts["missing operation"] += _has_cue(cue.asking, rest)
        return counts

    def _mentions(self, column: Column) -> bool:
        """Return whether the question has a word of a column's name, a synonym, or an adjective such as `older`."""
        words = spell_name(column.name).split()
        table = list_terms(column.table, has_topics=False)
        words += [load_phrases()["synonyms"].get(word, "") for word in words]
        terms = list_terms(" ".join(words + (find_entry("adjectives", column) or [])), has_topics=False)
        return bool((terms - table or terms) & self.terms)

    def _has_value(self, literal: tuple[str, ...]) -> bool:
        """Return whether each word of a value starts a word of the question, as `F` does for `female`."""
        return all(
            any(word == part or (part.isalpha() and word.startswith(part)) for word in self.words)
            for part in literal
        )


def sum_penalties(signs: Counter[str]) -> float:
    """Return the total penalty for some signs of a mistake."""
    return sum(PENALTIES[sign] * count for sign, count in signs.items())


def _uses_value(value: Words, literals: list[Words], columns: set[str]) -> bool:
    """Return whether a value's words are in a literal, or were meant as part of a name, as the 2 of `line_2` is."""
    names = [split_words(spell_name(column)) for column in columns]
    return any(contains_words(words, value) for words in literals + names)


def _has_cue(pattern: str, text: str) -> bool:
    return bool(pattern and re.search(rf"\b({pattern})\b", text))


def _is_value(literal: Any) -> bool:
    """Return whether a question would state a literal, unlike a date format or the 1 of `LIMIT 1`."""
    return isinstance(literal.parent, exp.Predicate | exp.Neg | exp.Limit) and literal.name not in ("0", "1")


def _is_operand(literal: Any) -> bool:
    """Return whether a literal is part of a calculation. A question may state it, or only imply it."""
    return isinstance(literal.parent, exp.Add | exp.Sub | exp.Mul | exp.Div)


def _is_implied(column: Any) -> bool:
    """Return whether a question need not name a column: a group, a factor, a period, or a compared key or text."""
    parent = column.parent
    if isinstance(parent, exp.Group | exp.Mul | exp.In) or column.find_ancestor(exp.TimeToStr):
        return True
    if isinstance(parent, exp.Select):
        return parent.find_ancestor(exp.In) is not None
    return isinstance(parent, exp.EQ | exp.NEQ) and not parent.expression.is_number
