"""Text fields of a dataset's rows.

Formats with nested fields: `loaders.py`.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from symphony_fl.learning.skills.base import SkillError
from symphony_fl.sources.rows.benchmarks.loaders import ENDINGS, read_intact


def read_rows(source: str | Path, split: str, fields: Sequence[str]) -> list[dict[str, str]]:
    """Return the named text fields of every row.

    Parameters
    ----------
    source, split : as `symphony_fl.data.tables.read_table` takes them.

    Raises
    ------
    SkillError
        The file is not of its format, or a row lacks a field or holds no text in it.
    FileNotFoundError
        There is no such file.
    """
    path = Path(source).expanduser()
    if path.suffix in ENDINGS:
        path.stat()
    table = read_intact(source, split)
    rows = []
    for row_number, row in zip(table.numbers, table, strict=True):
        for field in fields:
            if not isinstance(row.get(field), str):
                raise SkillError(f"{source}: {table.locate(row_number)}: {field!r} must be text")
        rows.append({field: row[field] for field in fields})
    return rows
