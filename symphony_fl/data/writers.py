"""Streaming writers of CSV, TSV, XLSX, JSON, JSONL and Parquet files. No cell becomes a spreadsheet formula."""

from __future__ import annotations

import csv
import io
import json
import math
import os
import re
import unicodedata
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import IO, Any

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import BATCH_ROWS
from symphony_fl.data.values import to_text
from symphony_fl.data.workbook_cells import TypedCell

Row = Mapping[str, Any]
ColumnTypes = Mapping[str, Any]
"""Column names in order, each with its Arrow type; None stands for text. Only Parquet reads the types."""

MAX_SHEET_ROWS, MAX_SHEET_CELL = 1_048_575, 32_767  # Excel's limits, without the header

_FORMULA = re.compile(r"[\t\r]|\s*[=+\-@＝＋－＠]")
# A signed amount in any locale, or a lone sign. Neither holds an operator, a function or a cell reference.
_NUMBER = re.compile(r"[-+](?:[$€£¥₹]?[.,]?\d++(?:[.,'’]\d++| \d{3})*+\.?(?:[eE][-+]?\d+)?(?: ?[%$€£¥₹])?)?")
_NOT_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")


def check_output(file: Path) -> None:
    """Raise DataError unless `write_table` knows the file's suffix."""
    if file.suffix.lower() not in _WRITERS:
        raise DataError(f"{file}: unsupported file type; end its name with one of {', '.join(_WRITERS)}")


def check_sheet_row(row: Row, count: int) -> None:
    """Raise DataError if a workbook cannot hold this row as its `count`-th."""
    if count > MAX_SHEET_ROWS:
        raise DataError(f"a sheet holds at most {MAX_SHEET_ROWS:,} rows; write .csv or .parquet")
    for name, value in row.items():
        if len(format_cell(value)) > MAX_SHEET_CELL:
            raise DataError(f"{name!r} exceeds a sheet's {MAX_SHEET_CELL:,} characters; write .csv or .jsonl")


def write_table(file: Path, columns: ColumnTypes, rows: Iterable[Row], *, delimiter: str = ",") -> None:
    """Write rows in the format of the file's suffix. The file appears only when it is complete.

    `delimiter` applies to CSV. Only one process may write a file, since a killed one's temporary file is replaced.
    """
    check_output(file)
    writers = _WRITERS | {".csv": partial(_write_delimited, delimiter)}
    staging = file.with_name(f".{file.name}.partial")
    staging.unlink(missing_ok=True)
    try:
        with staging.open("xb") as stream:
            writers[file.suffix.lower()](stream, columns, map(_restore_errors, rows))
            stream.flush()
            os.fsync(stream.fileno())
        staging.replace(file)
    finally:
        staging.unlink(missing_ok=True)


def _restore_errors(row: Row) -> Row:
    """Return a row with the text of a workbook's errors and uncalculated formulas, which were read as empty."""
    return {
        name: cell.value if isinstance(cell, TypedCell) and not cell else cell for name, cell in row.items()
    }


def format_cell(value: Any) -> str:
    """Return any value as text that UTF-8 can encode. Binary data becomes hexadecimal."""
    try:
        text = to_text(value)
    except DataError:
        text = value.hex() if isinstance(value, bytes) else json.dumps(value, default=format_cell)
    return text.encode(errors="backslashreplace").decode()


def escape_formula(text: str) -> str:
    """Put an apostrophe before a text that a spreadsheet would evaluate. Signed numbers stay as they are."""
    is_formula = _FORMULA.match(text) and not _NUMBER.fullmatch(unicodedata.normalize("NFKC", text))
    return f"'{text}" if is_formula else text


def merge_types(types: dict[str, Any], rows: Sequence[Row]) -> None:
    """Widen the Arrow `types` in place to hold these rows too. A column without a common type gets None, for text."""
    import pyarrow as pa

    for name in dict.fromkeys(name for row in rows for name in row):
        if (previous := types.get(name, pa.null())) is None:
            continue
        try:
            kinds = previous, pa.array([row.get(name) for row in rows]).type
            schemas = [pa.schema([("cell", kind)]) for kind in kinds]
            kind = pa.unify_schemas(schemas, promote_options="permissive").types[0]
            types[name] = None if "struct<>" in str(kind) else kind  # Parquet has no empty objects
        except pa.ArrowException, OverflowError, UnicodeError:
            types[name] = None


def _write_delimited(delimiter: str, stream: IO[bytes], columns: ColumnTypes, rows: Iterable[Row]) -> None:
    """Write a header and the rows as UTF-8 with a BOM, quoting all cells and escaping formulas."""
    text = io.TextIOWrapper(stream, "utf-8-sig", newline="")  # Excel needs the byte order mark
    # Every cell is quoted, because a spreadsheet may also split at another delimiter.
    writer = csv.writer(text, delimiter=delimiter, quoting=csv.QUOTE_ALL)
    writer.writerow(escape_formula(format_cell(name)) for name in columns)
    for row in rows:
        writer.writerow(escape_formula(format_cell(row.get(name))) for name in columns)
    text.detach()


def _write_json(is_array: bool, stream: IO[bytes], columns: ColumnTypes, rows: Iterable[Row]) -> None:
    """Write the rows as one JSON array if `is_array`, or else as JSONL. NaN and infinity become null."""
    stream.write(b"[" * is_array)
    for index, row in enumerate(rows):
        values = _replace_non_finite({name: row[name] for name in columns if name in row})
        line = json.dumps(values, ensure_ascii=False, default=format_cell).encode(errors="backslashreplace")
        stream.write((b",\n" if index else b"\n") + line if is_array else line + b"\n")
    stream.write(b"\n]\n" * is_array)


def _replace_non_finite(value: Any) -> Any:
    """Return a copy with None for each NaN and infinity at any depth, since JSON has neither."""
    if isinstance(value, dict):
        return {key: _replace_non_finite(item) for key, item in value.items()}
    if isinstance(value, list):
        return list(map(_replace_non_finite, value))
    return None if isinstance(value, float) and not math.isfinite(value) else value


def _write_workbook(stream: IO[bytes], columns: ColumnTypes, rows: Iterable[Row]) -> None:
    """Write a header and the rows as an XLSX file with one sheet. Raises DataError beyond Excel's limits."""
    from openpyxl import Workbook
    from openpyxl.cell import WriteOnlyCell

    workbook = Workbook(write_only=True)
    sheet = workbook.create_sheet("rows")

    def make_cell(value: Any) -> Any:
        """Return None for an empty value, a workbook's own value, an exact number, or else text, never a formula."""
        if value is None or value == "":
            return None
        if isinstance(value, TypedCell) and not (type(value.value) is int and abs(value.value) >= 1e15):
            cell = WriteOnlyCell(sheet, value.value)
            cell.number_format = value.number_format
            return cell
        if type(value) in (int, float) and abs(value) < 1e15:  # larger ones would lose digits
            return value
        cell = WriteOnlyCell(sheet, _NOT_XML.sub("\ufffd", format_cell(value)))
        cell.data_type = "s"
        return cell

    try:
        sheet.append(list(map(make_cell, columns)))
        for count, row in enumerate(rows, 1):
            check_sheet_row(row, count)
            sheet.append([make_cell(row.get(name)) for name in columns])
    except BaseException:
        sheet.close()  # of openpyxl's temporary file
        raise
    workbook.save(stream)


def _write_parquet(stream: IO[bytes], columns: ColumnTypes, rows: Iterable[Row]) -> None:
    """Write the rows in batches with the Arrow types of `columns`. A column whose type is None is written as text."""
    import pyarrow as pa
    from pyarrow import parquet

    def convert(value: Any, kind: Any) -> Any:
        return format_cell(value) if kind is None and value is not None else value

    schema = pa.schema(
        [(format_cell(name), pa.string() if kind is None else kind) for name, kind in columns.items()]
    )
    rows = iter(rows)
    with parquet.ParquetWriter(stream, schema) as writer:
        while batch := list(islice(rows, BATCH_ROWS)):
            arrays = [[convert(row.get(name), kind) for row in batch] for name, kind in columns.items()]
            writer.write_table(pa.table(arrays, schema=schema))


_WRITERS: dict[str, Callable[[IO[bytes], ColumnTypes, Iterable[Row]], None]] = {
    ".csv": partial(_write_delimited, ","),
    ".tsv": partial(_write_delimited, "\t"),
    ".xlsx": _write_workbook,
    ".jsonl": partial(_write_json, False),
    ".json": partial(_write_json, True),
    ".parquet": _write_parquet,
}
