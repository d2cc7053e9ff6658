"""Text files in the encodings that editors and spreadsheets write, optionally gzipped."""

from __future__ import annotations

import codecs
import gzip
import io
import re
from collections.abc import Generator
from pathlib import Path
from typing import IO, cast

from symphony_fl.data.errors import DataError

MAX_BYTES = 4 * 2**30
"""Largest dataset, uncompressed."""
MAX_LINE = 16 * 2**20
"""Longest line of a CSV, TSV or JSONL file, in characters."""

_CHUNK = 2**20
_BYTE_ORDER_MARKS = (
    ((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE), "utf-32"),
    ((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE), "utf-16"),
    ((codecs.BOM_UTF8,), "utf-8-sig"),
)
_CODE_PAGES = [
    "cp1252",
    "cp1251",
    "cp1253",
    "cp1255",
    "cp1256",
    "cp874",
    "cp932",
    "gb18030",
    "euc_kr",
    "cp950",
]


def check_size(size: int, source: object) -> None:
    """Reject a dataset of more than `MAX_BYTES`."""
    if size > MAX_BYTES:
        raise DataError(f"{source}: larger than the limit of {MAX_BYTES // 2**30} GiB; use a sample of it")


def open_binary(file: Path) -> IO[bytes]:
    """Open a file, decompressing it if its content is gzip."""
    with file.open("rb") as stream:
        compressed = stream.read(2) == b"\x1f\x8b"
    return cast(IO[bytes], gzip.open(file) if compressed else file.open("rb"))


def open_text(file: Path, encoding: str) -> IO[str]:
    """Open a file as text. Undecodable bytes become surrogates, which mark their row as invalid."""
    return io.TextIOWrapper(open_binary(file), encoding, errors="surrogateescape")


def read_lines(file: Path, encoding: str) -> Generator[str]:
    """Yield a file's lines with universal newlines and without BOMs. Raises `DataError` beyond `MAX_LINE`."""
    with open_text(file, encoding) as stream:
        for line_number, line in enumerate(iter(lambda: stream.readline(MAX_LINE + 1), ""), start=1):
            if len(line) > MAX_LINE:
                raise DataError(
                    f"{file}, line {line_number}: longer than the limit of {MAX_LINE:,} characters"
                )
            yield line.lstrip("\ufeff\x1a")  # concatenated files repeat the BOM; DOS ends a file with ^Z


def detect_encoding(file: Path, notes: list[str]) -> str:
    """Return a file's encoding, and add a note if it is a guess. Raises `DataError` for an archive or a huge file."""
    with open_binary(file) as stream:
        head = stream.read(64)
        for marks, encoding in _BYTE_ORDER_MARKS:
            if head.startswith(marks):
                return encoding
        if head.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0")):
            raise DataError(f"{file}: is a workbook or archive, not text; save it as .xlsx or .csv")
        if head.count(0) > len(head) // 4:
            return "utf-16-le" if head[1::2].count(0) > head[::2].count(0) else "utf-16-be"
        stream.seek(0)
        valid = 0
        invalid = 0
        sample = b""
        while chunk := stream.read(_CHUNK) + stream.readline(_CHUNK):
            check_size(stream.tell(), file)
            if not chunk.isascii():
                text = chunk.decode("utf-8", "ignore")
                size = len(text.encode())
                valid += size - len(text.encode("ascii", "ignore"))
                invalid += len(chunk) - size
                sample = sample or chunk
    if 2 * invalid <= valid:  # UTF-8, at worst with a few corrupt rows
        return "utf-8"
    encoding = _guess_code_page(sample)
    word = next((word for word in sample.decode(encoding, "replace").split() if not word.isascii()), "")
    notes.append(
        f"{file.name} is not UTF-8 and was read as {encoding}; if {word[:40]!r} looks wrong, save it as UTF-8"
    )
    return encoding


def _guess_code_page(sample: bytes) -> str:
    """Choose a Windows code page. Detectors are unreliable on isolated accents, which count as Western."""
    runs = [len(run) for run in re.findall(rb"[\x80-\xff]+", sample)]
    if sum(runs) < 2 * len(runs) or max(runs) < 4:
        return "cp1252"
    from charset_normalizer import from_bytes

    match = from_bytes(sample, cp_isolation=_CODE_PAGES).best()
    return match.encoding if match else "cp1252"
