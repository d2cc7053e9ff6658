"""The type of a sheet's column. It holds numbers or dates if all cells but placeholders do. Guesses are reported."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from datetime import date
from functools import partial

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.dates import read_date, read_numeric_date, read_time
from symphony_fl.sources.databases.names import is_code_column, spell_name

MISSING = {"", "-", "–", "—", "na", "n/a", "#n/a", "nan", "null", "none", r"\n"}
MAX_PLACEHOLDERS = 8  # distinct ones in a column
YEARS_AHEAD = 20  # that a two-digit year may lie in the future
_PROBED_TEXTS = 20
_BIRTH_NAME = re.compile(r"birth|\b(born|dob)\b")
_DATE_NAME = re.compile(r"(?<!to )\b(date|datetime|timestamp|birthda(te|y)|dob)$|^date\b|d (at|on)$")
_EVENT_NAME = re.compile(r"(ed|date|day|time|due|born|since|start|end)$")


class SheetColumn:
    """A column's distinct `texts`, each with its first row. `convert` sets the SQL `type` and the `cells` by text."""

    def __init__(self, sheet: str, name: str, texts: dict[str, int]) -> None:
        self.name = name
        self.texts = texts
        self.type = "TEXT"
        self.cells: dict[str, Cell] = {text: text for text in texts if text not in ("", "NULL", r"\N")}
        self.notes: list[str] = []
        self._location = f"{sheet}, column {name!r}"
        self._words = spell_name(name)
        filled = [text for text in texts if text.lower() not in MISSING]
        self._placeholders = {text: text for text in find_placeholders(filled)}
        self._filled = [text for text in filled if text not in self._placeholders]

    def convert(self, marks: str, *, is_mark_unknown: bool = False) -> None:
        """Read the cells. The first of the `marks` is the decimal one, unless that is unknown. Raises DataError."""
        if self._has_codes():
            return
        dates = [partial(self._read_date, order) for order in ("%d/%m", "%m/%d")]
        numbers = [partial(_read_number, order[0], order[1]) for order in (marks, marks[::-1])]
        if readings := self._list_readings(*dates, read_time):
            self._accept_dates(readings)
        elif readings := self._list_readings(*numbers):
            self._accept_numbers(readings, is_mark_unknown)
        elif odd := self._find_outlier(*numbers, *dates):
            self.notes.append(
                f"warning: {self._location} is read as text, because row {self.texts[odd]} holds {odd!r:.40}"
            )

    def settle_na(self, is_missing_elsewhere: bool) -> None:
        """Read `NA` among texts as missing if the sheet's numbers use it so, unless it may be a country's code."""
        if "NA" not in self.cells:
            return
        has_codes = self._filled and all(re.fullmatch("[A-Z]{2,5}", text) for text in self._filled)
        if is_missing_elsewhere and not has_codes:
            del self.cells["NA"]
            self._warn("NA", "is read as a missing value, as in the other columns")
        else:
            self._warn("NA", "is read as text; empty the cell if its value is missing")

    def _has_codes(self) -> bool:
        """Return whether numbers would lose a part of the cells, as of clause 4.10 or of a phone number."""
        if self._filled and all(re.fullmatch(r"\+\d{9,15}", text) for text in self._filled):
            return True
        return is_code_column(self.name) and bool(self._find(r"\d+[.,][1-9]0|\+\d+|\d+[eE]\d+"))

    def _read_date(self, order: str, text: str) -> Cell:
        last_year = date.today().year
        if not _BIRTH_NAME.search(self._words):
            last_year += YEARS_AHEAD
        if _DATE_NAME.search(self._words) and (day := read_numeric_date(text)):
            return day
        return read_date(text, order, last_year)

    def _list_readings(self, *readers: Callable[[str], Cell]) -> list[dict[str, Cell]]:
        """Return the cells by each reader that accepts all texts."""
        readings = []
        for read in readers:
            cells: dict[str, Cell] = {}
            for text in self._filled:
                if (cell := read(text)) is None:
                    break
                cells[text] = cell
            if cells and len(cells) == len(self._filled):
                readings.append(cells)
        return readings

    def _find_outlier(self, *readers: Callable[[str], Cell]) -> str:
        """Return a text that keeps a column from being numbers or dates, if most are or look like such."""
        probed = self._filled[:_PROBED_TEXTS]
        accepted = {read: sum(read(text) is not None for text in probed) for read in readers}
        best = max(accepted, key=accepted.__getitem__)
        resembles_dates = all(re.match(r"\d{1,4}([-/])\d\d?\1\d{2,4}(T|\b)", text) for text in probed)
        if 2 * accepted[best] > len(probed) or resembles_dates:
            return next((text for text in self._filled if best(text) is None), "")
        return ""

    def _accept_dates(self, readings: list[dict[str, Cell]]) -> None:
        self.cells = readings[0] | self._placeholders
        if problem := self._describe_conflict(readings[-1]):
            raise DataError(f"{problem}; write dates as YYYY-MM-DD")
        for pattern, advice in (
            (r"\d\d?[-./]\w+[-./]\d\d( .*)?", "; write four digits for another century"),
            (r".*:\d\d.*[-+](?!00:?(00)?$)[\d:]+", " in UTC"),
            (r"\d{5}([.,]\d+)?", ", as Excel counts days; rename the column if it holds no dates"),
        ):
            if text := self._find(pattern):
                self._warn(text, f"is read as {self.cells[text]!s}{advice}")

    def _accept_numbers(self, readings: list[dict[str, Cell]], is_mark_unknown: bool) -> None:
        self.cells = readings[0] | self._placeholders
        self.type = "REAL" if float in map(type, self.cells.values()) else "INTEGER"
        if problem := self._describe_conflict(readings[-1]):
            if is_mark_unknown:
                raise DataError(f"{problem}; give one number in the file two decimals, as in 7,00 or 7.00")
            self.notes.append(f"warning: {problem}, and is read as the former")
        if (text := self._find(r"\d+\.[1-9]0")) and self._find(r"\d+\.\d"):
            self._warn(
                text, f"is read as {self.cells[text]!s}; if it is a code, add 'code' to the column's name"
            )
        if _EVENT_NAME.search(self._words) and all(map(read_numeric_date, self._filled)):
            text = self._filled[0]
            self._warn(
                text,
                f"is read as a number; if it means {read_numeric_date(text)}, end the column's name with 'date'",
            )

    def _describe_conflict(self, other: dict[str, Cell]) -> str:
        for text, cell in other.items():
            if cell != self.cells[text]:
                return f"{self._locate(text)} may be {self.cells[text]!s} or {cell!s}"
        return ""

    def _find(self, pattern: str) -> str:
        return next(filter(re.compile(pattern).fullmatch, self._filled), "")

    def _locate(self, text: str) -> str:
        return f"{self._location}, row {self.texts[text]}: {text!r}"

    def _warn(self, text: str, message: str) -> None:
        self.notes.append(f"warning: {self._locate(text)} {message}")


def find_placeholders(cells: Collection[Cell]) -> list[str]:
    """Return the texts without a digit among distinct cells, if they are few and the others are at least as many."""
    texts = [cell for cell in cells if isinstance(cell, str) and not any(map(str.isdigit, cell))]
    return texts if len(texts) <= min(MAX_PLACEHOLDERS, len(cells) / 2) else []


def _read_number(mark: str, other: str, text: str) -> Cell:
    """Return a number such as `$1,200.50` or `(3)` with the decimal mark `mark`; None for a code such as `007`."""
    text = re.sub(r"\s*[$€£¥₹%]\s*", "", text).replace("−", "-")
    text = re.sub(r"^\((.*)\)$|^(.*)-$", r"-\1\2", text)  # negative amounts in accounting
    whole = rf"0|[1-9]\d{{0,17}}|[1-9]\d{{0,2}}(?:[{other}'’\s]\d{{3}}){{1,5}}|(?=[{mark}])"
    exponents = r"[eE](?:-\d{3}|[-+]?[01]?\d\d?)"
    if not (match := re.fullmatch(rf"([-+]?(?:{whole}))(?:[{mark}](\d+))?({exponents})?", text)):
        return None
    grouped, fraction, exponent = match.groups("")
    digits = re.sub(r"[^-\d]", "", grouped)
    if fraction or exponent:
        return float(f"{digits}.{fraction}{exponent}")
    return int(digits)
