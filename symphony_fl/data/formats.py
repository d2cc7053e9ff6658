"""One streaming reader per file format.

JSON and CSV go through the standard library. The Arrow readers behind `datasets` reject a whole file for one bad row
or a column of mixed types, and rewrite text that looks like a number or a date.
"""

from __future__ import annotations

import csv
import json
import re
import zipfile
import zlib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import IO, Any

from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.names import list_names
from symphony_fl.data.sheets import Records, read_delimited, read_workbook
from symphony_fl.data.text_files import MAX_LINE, check_size, open_binary, open_text, read_lines
from symphony_fl.data.values import is_conversation

FORMATS = {
    ".csv": "CSV",
    ".tsv": "TSV",
    ".tab": "TSV",
    ".txt": "TSV",
    ".xlsx": "XLSX",
    ".xlsm": "XLSX",
    ".json": "JSON",
    ".jsonl": "JSONL",
    ".ndjson": "JSONL",
    ".parquet": "parquet",
}
MAX_JSON = 256 * 2**20
"""Longest JSON object, in characters. Unlike an array or the other formats, it is parsed in one piece."""
BATCH_ROWS = 4096

RowTest = Callable[[Mapping[str, Any]], bool]
"""Recognizes a JSON object as one row, where it could also be a container of rows."""

_CHUNK = 2**20
_NON_SPACE = re.compile(r"\S")
_JSON_ADVICE = "check for comments, code fences, trailing commas or a truncated file"
_PARSER_ERRORS = (
    *(OSError, EOFError, ValueError, KeyError, SyntaxError, RecursionError, NotImplementedError),
    *(TypeError, OverflowError, csv.Error, zlib.error, zipfile.BadZipFile),
)


def get_format(file: Path) -> str | None:
    """Return the format that a file's name stands for, if any."""
    return FORMATS.get(Path(file.name.lower().removesuffix(".gz")).suffix)


def read_records(
    file: Path,
    notes: list[str],
    *,
    split: str = "train",
    sheet: str = "",
    is_row: RowTest | None = None,
    keep_empty: bool = False,
) -> Records:
    """Yield a file's numbered rows, with a `RowError` in place of each unreadable one.

    Guesses about the file are appended to `notes`. `split` selects a JSON key or a workbook's sheet, and `keep_empty`
    also yields a sheet's empty rows. Raises `DataError` if the file as a whole is unreadable.
    """
    kind = get_format(file) if file.suffix else "JSONL"  # as from a pipe
    if kind is None:
        raise DataError(f"{file}: unsupported file type; save it as one of {', '.join(FORMATS)}")
    if sheet and kind != "XLSX":
        raise DataError(f"{file}: a {kind} file has no sheet or configuration {sheet!r}; remove `config`")
    try:
        check_size(file.stat().st_size, file)
        if kind == "XLSX":
            yield from read_workbook(file, sheet, split, notes, keep_empty)
        elif kind == "parquet":
            yield from _read_parquet(file)
        elif kind in ("CSV", "TSV"):
            yield from read_delimited(file, "," if kind == "CSV" else "\t", notes, keep_empty)
        else:
            yield from _read_json(file, kind == "JSONL", split, is_row)
    except DataError:
        raise
    except json.JSONDecodeError as error:
        near = error.doc[max(0, error.pos - 20) : error.pos + 20]
        raise DataError(f"{file}: not readable as JSON: {error}, near {near!r}; {_JSON_ADVICE}") from None
    except _PARSER_ERRORS as error:
        raise DataError(f"{file}: not readable as {kind}: {error}") from None


def _read_json(file: Path, lines: bool, split: str, is_row: RowTest | None) -> Records:
    """Read a JSON document or JSON Lines. The content decides, since the two suffixes are often swapped."""
    with open_text(file) as stream:
        text = stream.read(_CHUNK)
        first, _, rest = text.lstrip().partition("\n")
        if first.rstrip() in ("[", "{") or re.match(r"\[\s*\{", first):
            lines = False
        elif not first or (first[0] == "{" and first.rstrip()[-1] == "}" and rest.lstrip().startswith("{")):
            lines = True
        if not lines and first.startswith("["):
            yield from _ArrayReader(file, stream, text).read_rows()
            return
        if not lines:
            text += stream.read(MAX_JSON + 1 - len(text))
    if lines:
        for line_number, line in enumerate(read_lines(file), start=1):
            if line.strip():
                try:
                    yield line_number, json.loads(line)
                except (ValueError, RecursionError) as error:
                    yield (
                        line_number,
                        RowError(f"not readable as JSON: {getattr(error, 'msg', error)}", line.strip()),
                    )
        return
    if len(text) > MAX_JSON:
        raise DataError(f"{file}: larger than the JSON limit of {MAX_JSON // 2**20} MiB; save it as JSONL")
    decoder = json.JSONDecoder()
    documents = []
    position = 0
    while start := _NON_SPACE.search(text, position):  # jq writes one indented object after another
        document, position = decoder.raw_decode(text, start.start())
        documents.append(document)
    if len(documents) > 1 or (is_row and isinstance(documents[0], dict) and is_row(documents[0])):
        yield from enumerate(documents, start=1)
    else:
        yield from enumerate(_find_rows(documents[0], file, split), start=1)


class _ArrayReader:
    """Reads the elements of a JSON array through a sliding window. `text` was already read from `stream`.

    An array of 98 MiB takes 6 MiB at the peak, and 215 with `json.load` (by `tracemalloc`). ijson 3.6 also streams,
    but rejects the `NaN` that Python writes, and turns a lone surrogate into a question mark.
    """

    def __init__(self, file: Path, stream: IO[str], text: str) -> None:
        self._file = file
        self._stream = stream
        self._text = text
        self._position = text.index("[") + 1
        self._size = len(text)
        self._line = 1  # at the start of the window
        self._decoder = json.JSONDecoder()

    def read_rows(self) -> Records:
        """Yield each element with its number from 1. Raises `DataError` at the first syntax error."""
        row_number = 0
        while self._peek() != "]":
            if row_number:
                if self._peek() != ",":
                    raise self._describe_error("Expecting ',' or ']'", self._position)
                self._position += 1
            row_number += 1
            yield row_number, self._decode()
        self._position += 1
        if self._peek():
            raise self._describe_error("Extra data", self._position)

    def _peek(self) -> str:
        """Skip whitespace and return the next character, or an empty string at the end of the file."""
        while not (match := _NON_SPACE.search(self._text, self._position)):
            self._position = len(self._text)
            if not self._extend():
                return ""
        self._position = match.start()
        return match[0]

    def _decode(self) -> Any:
        """Consume and return the next JSON value, reading on until it is complete. Raises `DataError` if invalid."""
        self._peek()
        while True:
            try:
                value, end = self._decoder.raw_decode(self._text, self._position)
            except json.JSONDecodeError as error:
                if len(self._text) - self._position > MAX_LINE:
                    problem = f"{error.msg}, or a row of over {MAX_LINE:,} characters"
                    raise self._describe_error(problem, error.pos) from None
                if not self._extend():
                    raise self._describe_error(error.msg, error.pos) from None
            else:
                if end + 2 < len(self._text) or not self._extend():  # a number may continue, as in 1e+9
                    self._position = end
                    return value

    def _extend(self) -> bool:
        """Drop the window's consumed text and read at least as much as remains. Return False at the end of the file."""
        more = self._stream.read(max(_CHUNK, len(self._text) - self._position))
        self._size += len(more)
        check_size(self._size, self._file)
        if more:
            self._line += self._text.count("\n", 0, self._position)
            self._text = self._text[self._position :] + more
            self._position = 0
        return bool(more)

    def _describe_error(self, problem: str, position: int) -> DataError:
        """Return, without raising it, an error with the file's line and the text near `position` in the window."""
        line = self._line + self._text.count("\n", 0, position)
        near = self._text[max(0, position - 20) : position + 20]
        return DataError(
            f"{self._file}: not readable as JSON: {problem}: line {line} near {near!r}; {_JSON_ADVICE}"
        )


def _find_rows(document: Any, file: Path, split: str) -> Iterable[Any]:
    """Return the rows of a JSON object: a list under a key, columns, or a single row."""
    if not isinstance(document, dict) or not document:
        raise DataError(f"{file}: must be a list of rows, got {str(document)[:40]!r}")
    tables = [
        key
        for key, value in document.items()
        if isinstance(value, list) and value and isinstance(value[0], dict) and not is_conversation(value)
    ]
    if split in tables or len(tables) == 1:
        return list(document[split if split in tables else tables[0]])
    if tables:
        raise DataError(f"{file}: holds several lists of rows; set `split` to one of {list_names(tables)}")
    values = list(document.values())
    if all(isinstance(value, dict) for value in values):
        if not all(key.isdigit() for key in values[0]):
            return values  # rows by identifier
        return ({name: column.get(key) for name, column in document.items()} for key in values[0])  # pandas
    if all(isinstance(value, list) and not is_conversation(value) for value in values):
        if len(set(map(len, values))) > 1:
            raise DataError(f"{file}: must be a list of rows, or columns of equal length")
        return (dict(zip(document, row, strict=True)) for row in zip(*values, strict=True))
    return [document]


def _read_parquet(file: Path) -> Records:
    """Yield a Parquet file's rows numbered from 1, with class labels as names. Raises DataError if it is too large."""
    from pyarrow import parquet

    with open_binary(file) as stream:
        reader = parquet.ParquetFile(stream)
        groups = map(reader.metadata.row_group, range(reader.num_row_groups))
        check_size(sum(group.total_byte_size for group in groups), file)
        metadata = json.loads((reader.schema_arrow.metadata or {}).get(b"huggingface", "{}"))
        batches = reader.iter_batches(BATCH_ROWS, use_threads=False)
        yield from read_batches(batches, metadata.get("info", {}).get("features", {}))


def read_batches(batches: Iterable[Any], features: Mapping[str, Any]) -> Records:
    """Yield the rows of Arrow batches numbered from 1, with names in place of `ClassLabel` integers."""
    labels = {}
    for column, feature in features.items():
        inner = feature.get("feature", feature) if isinstance(feature, dict) else feature[0]
        if isinstance(inner, dict) and inner.get("_type") == "ClassLabel":
            labels[column] = dict(enumerate(inner["names"]))
    for row_number, row in enumerate((row for batch in batches for row in batch.to_pylist()), start=1):
        for column, names in labels.items():
            value = row.get(column)
            if isinstance(value, list):
                row[column] = [names.get(item) for item in value]
            elif isinstance(value, int):
                row[column] = names.get(value)  # -1 marks an unlabelled row
        yield row_number, row
