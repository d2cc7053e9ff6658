"""The rejection of protected files whose parsing would be a guess from all their rows."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import detect_format
from symphony_fl.data.sheets import detect_delimiter, has_stray_quotes
from symphony_fl.data.tables import stream_table
from symphony_fl.data.text_files import detect_encoding, open_binary

_REASON = "a private run cannot let one row decide how the others are read"


def check_unambiguous(source: str, split: str, config: str) -> None:
    """Raise DataError if adding or removing a row could change the encoding or the quoting of a source's files."""
    for part in stream_table(source, [], split=split, config=config):
        if part.file is None or (kind := detect_format(part.file)) not in ("CSV", "TSV", "JSON", "JSONL"):
            continue
        encoding = detect_encoding(part.file, [])
        _check_encoding(part.file, encoding)
        if not part.is_sheet:
            continue
        delimiter = detect_delimiter(part.file, encoding, "," if kind == "CSV" else "\t")
        if delimiter == "\t" and has_stray_quotes(part.file, encoding):
            raise DataError(
                f"{part.file}: quotation marks do not enclose whole cells, and {_REASON}; save it as CSV or JSONL"
            )


def _check_encoding(file: Path, encoding: str) -> None:
    """Raise DataError unless the file's start declares its encoding, or every line shows the same one."""
    if encoding.startswith("utf") and encoding != "utf-8":
        return
    with open_binary(file) as stream:
        for line_number, line in enumerate(stream, start=1):
            if not line.isascii() and _guess_line_encoding(line) != encoding:
                raise DataError(
                    f"{file}, line {line_number}: its encoding is uncertain, and {_REASON}; save the file as UTF-8"
                )


def _guess_line_encoding(line: bytes) -> str:
    """Return UTF-8 if the line is valid in it, or else the Western code page of Windows."""
    try:
        line.decode()
    except UnicodeError:
        return "cp1252"
    return "utf-8"
