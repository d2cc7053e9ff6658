"""CSV files and the sheets of workbooks as tables. A column becomes numbers or dates if all its cells are such."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from datetime import datetime
from functools import lru_cache, partial
from pathlib import Path
from typing import Any
from zipfile import BadZipFile

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import get_format, read_records
from symphony_fl.data.names import list_names
from symphony_fl.data.tables import read_table
from symphony_fl.learning.executors.sql_catalogue import quote
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import make_singular, spell_name
from symphony_fl.sources.databases.reading import Reading

MAX_FILE_BYTES = 200 * 2**20
_MISSING = {"", "-", "–", "—", "na", "n/a", "#n/a", "nan", "null", "none", r"\n"}
_DECIMAL_COMMA = re.compile(r"-?[\d.]+,\d\d?\W*")
_TIME = re.compile(
    r"(.+?)(?:[ T](\d\d?):(\d\d)(:\d\d)?(?:\.\d+)? ?([AP]M)?(?:Z|\+00(?::?00)?)?)?", re.IGNORECASE | re.DOTALL
)
_DAYS = (
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d.%m.%y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
)


def list_sheet_files(source: Path) -> list[Path]:
    """Return the CSV, TSV and XLSX files in a folder, or the source itself if it is one."""
    files = sorted(source.glob("[!.~]*")) if source.is_dir() else [source]
    return [
        one
        for one in files
        if get_format(one) in ("CSV", "TSV", "XLSX") and one.suffix != ".txt" and one.is_file()
    ]


def has_linked_sheets(source: str) -> bool:
    """Return whether a folder holds different tables, of which one names another, as by `customer_id`."""
    headers = {}
    folder = Path(source).expanduser()
    with suppress(DataError, OSError):
        for name, file, sheet in _list_sheets(list_sheet_files(folder) if folder.is_dir() else []):
            first = next((row for _, row in read_records(file, [], sheet=sheet) if isinstance(row, dict)), {})
            headers[make_singular(spell_name(name))] = set(map(spell_name, first))
    return any(
        not own <= other and other & {f"{noun} {word}" for word in ("id", "no", "number", "code", "key")}
        for noun, own in headers.items()
        for other in headers.values()
    )


def copy_sheets(files: Sequence[Path], target: sqlite3.Connection, reading: Reading) -> dict[str, Any]:
    """Create a table for each file or visible sheet, and return the manifest. Raises DataError for a bad row."""
    others = [one.name for one in files[0].parent.glob("*") if one.suffix in (".xls", ".ods", ".parquet")]
    notes = []
    if others:
        notes.append(f"Left out (not CSV, TSV or XLSX): {list_names(sorted(others), 5)}")
    for name, file, sheet in _list_sheets(files):
        if reading.excludes(name, ""):
            target.execute(f"CREATE TABLE {quote(name)} (excluded)")
            continue
        if file.stat().st_size > MAX_FILE_BYTES:
            raise DataError(
                f"{file}: is larger than {MAX_FILE_BYTES >> 20} MB; import it into SQLite or PostgreSQL"
            )
        table = read_table(file, config=sheet)
        place = f"{file.name}, sheet {sheet!r}" if sheet else file.name
        for number, reason in table.skipped:  # counts and sums would be wrong without the row
            raise DataError(f"{place}, row {number}: {reason}")
        notes += table.notes if table else [f"Left out (no rows): {place}"]
        if not table:
            continue
        if re.fullmatch(r"(?i)(grand )?totals?:?|sum", next(iter(table[-1].values()))):
            raise DataError(
                f"{place}, row {table.numbers[-1]}: a row of totals would be counted twice; remove it"
            )
        texts: dict[str, dict[str, int]] = {column: {} for column in table.column_names}
        shown = {one for one in texts if not (reading.excludes(name, one) or reading.is_secret(name, one))}
        for number, row in zip(table.numbers, table, strict=True):
            for column in shown & row.keys():
                texts[column].setdefault(row[column], number)
        has_commas = any(_DECIMAL_COMMA.fullmatch(text) for column in texts.values() for text in column)
        marks = ",." if has_commas else ".,"
        columns = {
            one: _convert_column(texts[one], marks, f"{place}, column {one!r}", notes) for one in texts
        }
        definitions = ", ".join(
            f"{quote(' '.join(one.split()))} {kind}" for one, (kind, _) in columns.items()
        )
        target.execute(f"CREATE TABLE {quote(name)} ({definitions})")
        rows = ([cells.get(row.get(one, "")) for one, (_, cells) in columns.items()] for row in table)
        if all(text.lower() in _MISSING or text[0] + text[-1] in ("()", "[]") for text in table[0].values()):
            notes.append(
                f"warning: {place}, row {table.numbers[0]} is counted as data; remove it if it holds units"
            )
        target.executemany(f"INSERT INTO {quote(name)} VALUES ({', '.join('?' * len(columns))})", rows)
    return {"notes": notes}


def _list_sheets(files: Sequence[Path]) -> Iterator[tuple[str, Path, str]]:
    """Yield each table's name, file and sheet. A workbook's only sheet, or `Sheet1`, is named after the file."""
    for file in files:
        sheets = [""]
        stem = Path(file.name.removesuffix(".gz")).stem
        if get_format(file) == "XLSX":
            import openpyxl

            with (
                suppress(BadZipFile, KeyError, ValueError, SyntaxError),  # the table reader names the fault
                file.open("rb") as stream,
                closing(openpyxl.load_workbook(stream, read_only=True)) as workbook,
            ):
                sheets = [one.title for one in workbook.worksheets if one.sheet_state == "visible"]
        yield from ((sheet if sheets[1:] and sheet != "Sheet1" else stem, file, sheet) for sheet in sheets)


def _convert_column(
    texts: dict[str, int], marks: str, place: str, notes: list[str]
) -> tuple[str, dict[str, Cell]]:
    """Return a column's type and the value of each text.

    `texts` has each one's first row, for messages. Of the decimal `marks`, the first decides ambiguous numbers.
    """
    filled = [text for text in texts if text.lower() not in _MISSING]
    numbers = [partial(_read_number, order[0], order[1]) for order in (marks, marks[::-1])]
    readers: list[Callable[[str], Cell]] = [
        *numbers,
        partial(_read_date, "%d/%m"),
        partial(_read_date, "%m/%d"),
    ]
    readings = []
    for read in readers:
        if 2 * sum(read(text) is not None for text in filled[:20]) > len(filled[:20]):
            readings.append({text: read(text) for text in filled})
    if not (complete := [cells for cells in readings if None not in cells.values()]):
        if readings:
            odd = min(([text for text in filled if cells[text] is None] for cells in readings), key=len)[0]
            notes.append(f"warning: {place} is read as text, because row {texts[odd]} holds {odd!r:.40}")
        return "TEXT", {text: text for text in texts if text not in ("", "NULL", r"\N")}
    cells = complete[0]
    types = set(map(type, complete[0].values()))
    if odd := next((text for text in filled if cells[text] != complete[-1][text]), ""):
        problem = f"{place}, row {texts[odd]}: {odd!r} may be {cells[odd]!s} or {complete[-1][odd]!s}"
        if str in types:
            raise DataError(f"{problem}; write dates as YYYY-MM-DD")
        notes.append(f"warning: {problem}, and is read as the former")
    if str in types:
        return "TEXT", cells
    if float in types:
        return "REAL", cells
    return "INTEGER", cells


def _read_number(mark: str, other: str, text: str) -> Cell:
    """Return a number such as `$1,200.50` or `(3)` with the decimal mark `mark`; None for a code such as `007`."""
    text = re.sub(r"^\((.*)\)$", r"-\1", re.sub(r"\s*[$€£¥₹%]\s*", "", text)).replace("−", "-")
    whole = rf"0|[1-9]\d{{0,17}}|[1-9]\d{{0,2}}(?:[{other}'’\s]\d{{3}}){{1,5}}|(?=[{mark}])"
    if not (match := re.fullmatch(rf"(-?(?:{whole}))(?:[{mark}](\d+))?([eE][-+]\d\d?)?", text)):
        return None
    digits = re.sub(r"[^-\d]", "", match[1])
    return float(f"{digits}.{match[2] or 0}{match[3] or ''}") if match[2] or match[3] else int(digits)


def _read_date(order: str, text: str) -> Cell:
    """Return a date with any time of day in ISO form, or None. `order` is that of day and month around a slash."""
    if len(text) > 40 or not (match := _TIME.fullmatch(text)) or not (day := _read_day(order, match[1])):
        return None
    _, hour, minute, second, half = match.groups()
    if half:
        hour = str(int(hour) % 12 + 12 * (half.upper() == "PM"))
    return f"{day} {hour:0>2}:{minute}{second or ':00'}" if hour else day


@lru_cache(maxsize=65536)
def _read_day(order: str, text: str) -> str:
    """Return a day in ISO form, or an empty text."""
    for form in (f"{order}/%Y", f"{order}/%y", f"{order.replace('/', '-')}-%Y", *_DAYS):
        with suppress(ValueError):
            return str(datetime.strptime(text, form).date())
    return ""
