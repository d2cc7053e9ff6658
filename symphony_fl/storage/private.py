"""Owner-only directories and files, for keys and sockets."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from symphony_fl.storage.folders import made, secret_file


class EdgeError(RuntimeError):
    """A device or network cannot start with its current setup. The message gives the remedy."""


def private_folder(path: Path) -> Path:
    """Return a private directory, creating it with mode 0700 if it is missing.

    Raises
    ------
    EdgeError
        It belongs to another user, or others can access it.
    FolderError
        It cannot be created.
    """
    path = made(path.expanduser().resolve())
    status = path.stat()
    mode = stat.S_IMODE(status.st_mode)
    if status.st_uid != os.getuid():
        raise EdgeError(
            f"{path}: belongs to user {status.st_uid}, but must belong to the current user ({os.getuid()})"
        )
    if mode & 0o077:
        raise EdgeError(f"{path}: mode {mode:04o} gives other users access; run: chmod 700 {path}")
    return path


def private_file(path: Path, fresh: bytes | None) -> bytes:
    """Read a secret file, first creating it from `fresh` with mode 0600 if it is missing.

    Raises
    ------
    EdgeError
        It belongs to another user, others can read it, or it is missing and `fresh` is None.
    """
    return secret_file(path, fresh, EdgeError)
