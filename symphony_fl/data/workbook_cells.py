"""A workbook's cells as text for prompts, with their original values for writers."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from symphony_fl.data.text_files import open_binary
from symphony_fl.data.values import to_text

_DIGIT_FORMAT = re.compile(r"\(?0[0 ()-]*(?<=0)")  # postal codes and phone numbers


class TypedCell(str):
    """The text of a cell that holds a number, date or boolean. An error or an uncalculated formula is empty.

    Attributes
    ----------
    value, number_format : as in the workbook. The value of an error or formula is its text, such as `#N/A`.
    """

    value: Any
    number_format: str


def read_cells(file: Path, sheet: Any, notes: list[str]) -> Iterator[list[str]]:
    """Yield the rows of a sheet of saved values, and then warn in `notes` about errors and formulas without one."""
    from openpyxl.cell.read_only import EMPTY_CELL

    count = 0
    first = ""
    formulas = enumerate(_read_formulas(file, sheet.title))
    for index, row in enumerate(sheet.rows):
        values = [cell.value for cell in row]
        blank = [one for one in row if one is not EMPTY_CELL and one.value is None and one.data_type == "n"]
        if blank:  # only a second reader can tell a styled cell from a formula
            written = next(cells for position, cells in formulas if position == index)
            for cell in blank:
                formula = written[cell.column - 1]
                values[cell.column - 1] = getattr(formula, "text", formula)  # an array formula is an object
        texts = list(map(_convert_cell, row, values, strict=True))
        for cell, text in zip(row, texts, strict=True):
            if isinstance(text, TypedCell) and not text:
                count = count + 1
                first = first or cell.coordinate
        yield texts
    if count:
        notes.append(
            f"warning: {file.name}, cell {first}{f' and {count - 1:,} more' * (count > 1)}: an error or a formula "
            "without a saved value counts as empty in prompts and answers; recalculate and save the workbook"
        )


def _read_formulas(file: Path, title: str) -> Iterator[tuple[Any, ...]]:
    """Yield a sheet's rows with formulas in place of their saved values."""
    import openpyxl

    with open_binary(file) as stream, closing(openpyxl.load_workbook(stream, read_only=True)) as workbook:
        workbook[title].reset_dimensions()
        yield from workbook[title].values


def _convert_cell(cell: Any, value: Any) -> str:
    """Return a cell's text, as a `TypedCell` unless it is blank or holds text."""
    if value is None or cell.data_type == "s":
        return _format_cell(cell)
    text = TypedCell(_format_cell(cell))
    text.value = value
    text.number_format = cell.number_format
    return text


def _format_cell(cell: Any) -> str:
    """Return a cell as text, with percentages and leading zeros as Excel shows them; errors are empty."""
    value = cell.value
    if cell.data_type == "e":  # #N/A, #DIV/0!
        return ""
    if type(value) in (int, float):
        if "%" in cell.number_format:
            return f"{value * 100:.15g}%"
        if isinstance(value, float):
            value = float(f"{value:.15g}")  # the precision that Excel shows
        pattern = re.sub(r'[\\"]', "", cell.number_format)
        if value % 1 == 0 and _DIGIT_FORMAT.fullmatch(pattern):
            digits = to_text(value).zfill(pattern.count("0"))
            lead = len(digits) - pattern.count("0") + 1
            return pattern.replace("0", "{}").format(digits[:lead], *digits[lead:])
    return to_text(value).replace("_x000D_", "").replace("\r\n", "\n")
