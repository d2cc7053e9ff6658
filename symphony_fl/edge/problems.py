"""The kinds of a device's failures. They hold no private text, so they may be sent to the server."""

from __future__ import annotations

import errno
import sqlite3

DISK = "the disk is full"
FILES = "a file cannot be read or written"
MEMORY = "out of memory"
DATA = "its data or reward code cannot be used"
MODEL = "the model fails"
STATE = "its stored state cannot be used"
SETTINGS = "it rejects the run's settings"
OTHER = "an unexpected error"
STALE_DATA = "a changed data file is invalid, so the last good rows are used"
KINDS = (DISK, FILES, MEMORY, DATA, MODEL, STATE, SETTINGS, OTHER, STALE_DATA)

_BY_CLASS = {  # by name, so that this module imports neither torch nor `clients`
    "MemoryError": MEMORY,
    "OutOfMemoryError": MEMORY,
    "InsufficientMemoryError": MEMORY,
    "SkillError": DATA,
    "DataError": DATA,
    "ModelError": MODEL,
    "FloatingPointError": MODEL,
    "HomeError": STATE,
    "KeyFileError": STATE,
    "PinsError": SETTINGS,
    "RecipeError": SETTINGS,
    "OSError": FILES,
}


def classify_failure(error: BaseException) -> str:
    """Map an exception to one of the fixed `KINDS` of text, which are safe to send to the server.

    A full disk wins, then the innermost cause of a known class. `OTHER` is the default.
    """
    kind = OTHER
    cause = error
    for _ in range(16):
        if isinstance(cause, OSError) and cause.errno in (errno.ENOSPC, errno.EDQUOT):
            return DISK
        if isinstance(cause, sqlite3.Error) and getattr(cause, "sqlite_errorcode", 0) == sqlite3.SQLITE_FULL:
            return DISK
        kinds = (_BY_CLASS[base.__name__] for base in type(cause).__mro__ if base.__name__ in _BY_CLASS)
        kind = next(kinds, kind)
        if (inner := cause.__cause__ or cause.__context__) is None:
            break
        cause = inner
    return kind
