"""CSV files and the sheets of workbooks as tables."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from zipfile import BadZipFile

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import get_format, read_records
from symphony_fl.data.names import list_names
from symphony_fl.data.sheets import detect_delimiter
from symphony_fl.data.tables import Table, read_table
from symphony_fl.data.workbook_cells import TypedCell
from symphony_fl.learning.executors.sql_catalogue import quote
from symphony_fl.sources.databases.cells import MISSING, SheetColumn
from symphony_fl.sources.databases.names import list_forms, spell_name, strip_affixes
from symphony_fl.sources.databases.reading import Reading

MAX_FILE_BYTES = 200 * 2**20
_DECIMAL_COMMA = re.compile(r"-?[\d.]+,\d\d?\W*")
_DECIMAL_POINT = re.compile(r"\W*[\d,]+\.\d\d?\W*")
_TOTAL = re.compile(r"(?i)(grand )?totals?:?|sum")
_UNIT = re.compile(r"[(\[](?!\W*\d[\W\d]*$).+[)\]]")  # unlike a negative amount, such as (3)
_GTFS_FILES = {"routes.txt", "trips.txt"}
_PROSE = re.compile(r"(?i)readme|licen[cs]e")


def list_sheet_files(source: Path) -> list[Path]:
    """Return the source if it is a sheet, or a folder's CSV, TSV and XLSX files, GTFS tables or dbt seeds."""
    if not source.is_dir():
        return _select_sheets([source])
    files = sorted(source.glob("[!.~]*"))
    if _GTFS_FILES.issubset(one.name for one in files):
        feed = [one for one in files if one.suffix == ".txt" and not _PROSE.search(one.stem)]
        return feed + _select_sheets(files)
    if sheets := _select_sheets(files):
        return sheets
    for project in (source, source.parent):
        if (project / "dbt_project.yml").is_file() and source in (project, project / "seeds"):
            return sorted((project / "seeds").rglob("[!.~]*.csv"))
    return []


def _select_sheets(files: Sequence[Path]) -> list[Path]:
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
            headers[name] = set(map(spell_name, first))
    for name, words in strip_affixes(headers).items():
        nouns = list_forms(words) | list_forms(spell_name(name))
        keys = {f"{noun} {word}" for noun in nouns for word in ("id", "no", "number", "code", "key")}
        if any(other & keys and not headers[name] <= other for other in headers.values()):
            return True
    return False


def copy_sheets(files: Sequence[Path], target: sqlite3.Connection, reading: Reading) -> dict[str, Any]:
    """Create a table for each file or visible sheet, and return the manifest. Raises DataError for a bad row."""
    folder = files[0].parent
    unread = sorted({*folder.glob("*"), *folder.glob("[!.]*/*.csv")} - set(files))
    notes = []
    if others := [one.name for one in unread if one.suffix in (".xls", ".ods", ".parquet", ".txt")]:
        notes.append(f"Left out (not CSV, TSV or XLSX): {list_names(others, 5)}")
    nested = [one.relative_to(folder) for one in unread if one.parent != folder]
    if nested and len(files) > 1:
        notes.append(f"Left out (in a subfolder): {list_names(nested, 5)}")
    for name, file, sheet in _list_sheets(files):
        if reading.excludes(name, ""):
            target.execute(f"CREATE TABLE {quote(name)} (excluded)")
            continue
        if file.stat().st_size > MAX_FILE_BYTES:
            raise DataError(
                f"{file}: is larger than {MAX_FILE_BYTES >> 20} MB; import it into SQLite or PostgreSQL"
            )
        table = read_table(file, config=sheet)
        location = f"{file.name}, sheet {sheet!r}" if sheet else file.name
        for number, reason in table.skipped:  # counts and sums would be wrong without the row
            raise DataError(f"{location}, row {number}: {reason}")
        if table.notes and get_format(file) == "XLSX":
            _check_formulas(file, sheet, name, location, reading)
        if table:
            notes += table.notes
            _check_rows(table, location)
            has_semicolons = get_format(file) == "CSV" and detect_delimiter(file, ",") == ";"
            notes += _copy_table(table, name, location, target, reading, has_semicolons)
        else:
            notes.append(f"Left out (no rows): {location}")
    return {"notes": notes}


def _check_formulas(file: Path, sheet: str, name: str, location: str, reading: Reading) -> None:
    """Raise DataError for a formula without a saved value, which sums would skip."""
    for number, row in read_records(file, [], sheet=sheet, keep_empty=True):
        for header, cell in row.items() if isinstance(row, dict) else ():
            is_formula = isinstance(cell, TypedCell) and str(cell.value).startswith("=")
            if is_formula and not reading.excludes(name, header):
                raise DataError(
                    f"{location}, column {header!r}, row {number}: the formula has no saved value; "
                    "recalculate and save the workbook"
                )


def _check_rows(table: Table, location: str) -> None:
    """Raise DataError for a first row of units or a last row of totals, which would count as data."""
    label = next(filter(None, table[-1].values()), "")
    if _TOTAL.fullmatch(label):
        raise DataError(
            f"{location}, row {table.numbers[-1]}: a row of totals would be counted twice; remove it"
        )
    first = [text for text in table[0].values() if text.lower() not in MISSING]
    if first and all(map(_UNIT.fullmatch, first)):
        raise DataError(f"{location}, row {table.numbers[0]}: a row of units would count as data; remove it")


def _copy_table(
    table: Table, name: str, location: str, target: sqlite3.Connection, reading: Reading, has_semicolons: bool
) -> list[str]:
    """Create a table with typed columns, of which hidden ones stay empty. Return the notes on them."""
    texts: dict[str, dict[str, int]] = {column: {} for column in table.column_names}
    shown = {one for one in texts if not (reading.excludes(name, one) or reading.is_secret(name, one))}
    for number, row in zip(table.numbers, table, strict=True):
        for header in shown & row.keys():
            texts[header].setdefault(row[header], number)
    marks = _find_decimal_marks([text for column in texts.values() for text in column])
    columns = [SheetColumn(location, header, texts[header]) for header in texts]
    for column in columns:
        column.convert(marks or ".,", is_mark_unknown=has_semicolons and not marks)
    is_na_missing = any("NA" in column.texts and "NA" not in column.cells for column in columns)
    for column in columns:
        column.settle_na(is_na_missing)

    definitions = ", ".join(f"{quote(' '.join(column.name.split()))} {column.type}" for column in columns)
    target.execute(f"CREATE TABLE {quote(name)} ({definitions})")
    rows = ([column.cells.get(row.get(column.name, "")) for column in columns] for row in table)
    target.executemany(f"INSERT INTO {quote(name)} VALUES ({', '.join('?' * len(columns))})", rows)
    return [note for column in columns for note in column.notes]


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


def _find_decimal_marks(texts: Sequence[str]) -> str:
    """Return the decimal mark and the separator of thousands, or "" if no number among the texts shows them."""
    if any(map(_DECIMAL_COMMA.fullmatch, texts)):
        return ",."
    return ".," if any(map(_DECIMAL_POINT.fullmatch, texts)) else ""
