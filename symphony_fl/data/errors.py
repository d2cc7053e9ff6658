"""Errors of the data readers."""

from __future__ import annotations


class DataError(ValueError):
    """A dataset cannot be used. The message may quote rows, so it must never reach the network."""


class RowError(DataError):
    """One row cannot be used. Readers skip and report it."""
