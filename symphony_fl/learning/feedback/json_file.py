"""The JSON values of a file, one at a time: one a line (JSONL), or the elements of one array, as Label Studio exports.

Memory is bounded by the longest value that is allowed, whatever the file holds.
"""

from __future__ import annotations

import json
from codecs import BOM_UTF8
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

from symphony_fl.learning.feedback.contents import FeedbackError

MAX_VALUE = 4 << 20  # bytes of one line, characters of one element
_PIECE = 1 << 16
_BLANK = " \t\r\n"


class NotJSON(FeedbackError):
    """What stands in a place of a file is no JSON value."""


def json_values(path: Path) -> Iterator[tuple[int, Any]]:
    """(line on which it begins, value). The value of a line that is no JSON is a `NotJSON`; the next line follows.

    Raises
    ------
    FeedbackError
        The file cannot be read, or an array is broken: where the next element begins is not known then.
    """
    try:
        with open(path, "rb") as file:
            if file.peek(_PIECE).startswith(BOM_UTF8):  # as editors on Windows write it
                file.read(len(BOM_UTF8))
            first = file.peek(_PIECE)[:_PIECE].lstrip()
            yield from _elements(path, file) if first.startswith(b"[") else _lines(file)
    except OSError as error:
        raise FeedbackError(f"{path}: cannot be read ({error.strerror})") from None


def _lines(file: BinaryIO) -> Iterator[tuple[int, Any]]:
    number = 0
    while line := file.readline(MAX_VALUE + 1):
        number += 1
        if len(line) > MAX_VALUE:
            while line and not line.endswith(b"\n"):
                line = file.readline(MAX_VALUE)
            yield number, NotJSON(f"longer than {MAX_VALUE} bytes")
        elif not line.isspace():
            yield number, _parsed(line)


def _parsed(line: bytes) -> Any:
    try:
        return json.loads(line.decode("utf-8"))
    except (ValueError, RecursionError) as error:
        return NotJSON(f"invalid JSON ({error})")


def _elements(path: Path, file: BinaryIO) -> Iterator[tuple[int, Any]]:
    decoder, text, line = json.JSONDecoder(), _Text(path, file), 1
    text.skip("[")
    if text.skip("]"):
        return
    while True:
        text.skip("")
        line = text.line
        yield line, text.value(decoder)
        if text.skip("]"):
            return
        if not text.skip(","):
            raise FeedbackError(f"{path}, line {text.line}: must have ',' or ']' after an element")


class _Text:
    """A window on a text file that moves forwards."""

    def __init__(self, path: Path, file: BinaryIO) -> None:
        self._path = path
        self._file = file
        self._bytes = b""  # the beginning of a character that is not complete
        self._held = ""
        self.line = 1

    def skip(self, character: str) -> bool:
        """Pass blanks, and this character if it comes next; whether it did."""
        while True:
            rest = self._held.lstrip(_BLANK)
            self._pass(len(self._held) - len(rest))
            if rest or not self._more():
                break
        found = bool(character) and self._held.startswith(character)
        self._pass(len(character) if found else 0)
        return found

    def value(self, decoder: json.JSONDecoder) -> Any:
        """The JSON value that comes next."""
        while True:
            try:
                found, end = decoder.raw_decode(self._held)
                if end < len(self._held):  # a number might go on
                    self._pass(end)
                    return found
                problem = "unexpected end of file"
            except (ValueError, RecursionError) as error:
                problem = str(error)
            wanted = max(_PIECE, len(self._held))  # twice as much each time: tried a few times only
            if len(self._held) > MAX_VALUE or not self._more(wanted):
                raise FeedbackError(
                    f"{self._path}, line {self.line}: an element is not valid JSON ({problem})"
                )

    def _more(self, count: int = _PIECE) -> bool:
        data = self._file.read(count)
        whole = self._bytes + data
        try:
            text = whole.decode("utf-8")
            self._bytes = b""
        except UnicodeDecodeError as error:
            if not data or len(whole) - error.start > 3:
                raise FeedbackError(f"{self._path}, line {self.line}: not UTF-8") from None
            text, self._bytes = whole[: error.start].decode("utf-8"), whole[error.start :]
        self._held += text
        return bool(data)

    def _pass(self, count: int) -> None:
        self.line += self._held.count("\n", 0, count)
        self._held = self._held[count:]
