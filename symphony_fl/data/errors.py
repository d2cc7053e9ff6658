"""Errors of the data readers."""

from __future__ import annotations


class DataError(ValueError):
    """A dataset cannot be used. The message may quote rows, so it must never reach the network."""


class RowError(DataError):
    """One row cannot be used. Readers skip and report it. `text` is the content of a row that could not be parsed."""

    def __init__(self, message: object = "", text: str = "") -> None:
        super().__init__(message)
        self.text = text
