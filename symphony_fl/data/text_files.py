"""Unicode text files, optionally gzipped."""

from __future__ import annotations

import gzip
import io
import json
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, cast

from symphony_fl.data.errors import DataError

MAX_BYTES = 4 * 2**30
"""Largest dataset, uncompressed."""
MAX_LINE = 16 * 2**20
"""Longest line of a CSV, TSV or JSONL file, in characters."""

_CHUNK = 2**20


def check_size(size: int, source: object) -> None:
    """Reject a dataset of more than `MAX_BYTES`."""
    if size > MAX_BYTES:
        raise DataError(f"{source}: larger than the limit of {MAX_BYTES // 2**30} GiB; use a sample of it")


def open_binary(file: Path) -> IO[bytes]:
    """Open a file, decompressing it if its content is gzip."""
    with file.open("rb") as stream:
        compressed = stream.read(2) == b"\x1f\x8b"
    return cast(IO[bytes], gzip.open(file) if compressed else file.open("rb"))


@contextmanager
def open_text(file: Path) -> Generator[IO[str]]:
    """Open a UTF-8, UTF-16 or UTF-32 file. Raises `DataError` for an archive, and on reading an invalid byte."""
    with open_binary(file) as binary:
        head = binary.read(4)
        if head in (b"PK\x03\x04", b"\xd0\xcf\x11\xe0"):
            raise DataError(f"{file}: is a workbook or archive, not text; save it as .xlsx or .csv")
        binary.seek(0)
        with io.TextIOWrapper(binary, json.detect_encoding(head)) as stream:
            try:
                yield stream
            except UnicodeDecodeError as error:
                line_number = _find_line(binary, binary.tell() - len(error.object) + error.start)
                raise DataError(
                    f"{file}, line {line_number}: not valid {error.encoding.upper()}; "
                    'save the file as UTF-8 (in Excel, "CSV UTF-8")'
                ) from None


def read_lines(file: Path) -> Generator[str]:
    """Yield a file's lines with universal newlines and without BOMs. Raises `DataError` beyond the limits."""
    size = 0
    with open_text(file) as stream:
        for line_number, line in enumerate(iter(lambda: stream.readline(MAX_LINE + 1), ""), start=1):
            if len(line) > MAX_LINE:
                raise DataError(
                    f"{file}, line {line_number}: longer than the limit of {MAX_LINE:,} characters"
                )
            size += len(line)
            check_size(size, file)
            yield line.lstrip("\ufeff\x1a")  # concatenated files repeat the BOM; DOS ends a file with ^Z


def _find_line(binary: IO[bytes], offset: int) -> int:
    """Return the number of the line that holds the byte at `offset`."""
    binary.seek(0)
    chunks = (binary.read(min(_CHUNK, offset - start)) for start in range(0, offset, _CHUNK))
    return 1 + sum(chunk.count(b"\n") for chunk in chunks)
