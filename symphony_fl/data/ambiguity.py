"""The rejection of protected files whose parsing would be a guess from all their rows."""

from __future__ import annotations

from symphony_fl.data.errors import DataError
from symphony_fl.data.formats import get_format
from symphony_fl.data.sheets import detect_delimiter, has_stray_quotes
from symphony_fl.data.tables import stream_table


def check_unambiguous(source: str, split: str, config: str) -> None:
    """Raise DataError if adding or removing a row could change the quoting of a source's files."""
    for part in stream_table(source, [], split=split, config=config):
        if part.file is None or (kind := get_format(part.file)) not in ("CSV", "TSV"):
            continue
        delimiter = detect_delimiter(part.file, "," if kind == "CSV" else "\t")
        if delimiter == "\t" and has_stray_quotes(part.file):
            raise DataError(
                f"{part.file}: quotation marks do not enclose whole cells, and a private run cannot let one row "
                "decide how the others are read; save it as CSV or JSONL"
            )
