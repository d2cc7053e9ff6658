"""Versions of the stored JSON formats. A record without a `version` key has version 1.

Readers accept every older version and never rewrite a file just to open it. Files that are plain lists or mappings,
such as `agents.json`, take the version of their directory's `recipe.json` or `identity.json`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from symphony_fl.errors import LocalError
from symphony_fl.storage.folders import FolderError, read_file

VERSIONS = {
    "recipe.json": 2,
    "history.jsonl": 1,  # in every line
    "result.json": 1,
    "tracking.json": 1,  # also covers the records in tracking.jsonl
    "autonomous.json": 1,
    "member.json": 1,
    "proposals.json": 1,
    "completions.json": 1,
    "validation.json": 1,
    "peers.json": 1,
    "identity.json": 1,
    "founding.json": 1,
    "privacy.json": 2,
    "cohort.json": 1,
    "base_model.json": 1,
}
STATE_VERSION = 8
# The first key of a state file's metadata, which is JSON within the JSON header.
_STATE_FORMAT = re.compile(rb'\\"format\\": \\"symphony-home-(\d{1,9})\\"')


class FormatError(LocalError, FolderError):
    """Stored data has a version that this release cannot read."""


def add_version(values: dict[str, Any], name: str) -> dict[str, Any]:
    """Return a copy of `values` with a `version` key: the current version of the file format `name` in `VERSIONS`."""
    return values | {"version": VERSIONS[name]}


def check_version(
    values: object, path: Path, name: str = "", error: Callable[[str], Exception] = FormatError
) -> None:
    """Raise `error` unless this release can read a record of `path`. The format `name` defaults to the file's name."""
    version = values.get("version", 1) if isinstance(values, dict) else 1
    newest = VERSIONS[name or path.name]
    if type(version) is not int or not 1 <= version <= newest:
        raise error(describe_version(path, version, newest))


def check_file_version(path: Path) -> None:
    """Raise FormatError if a file is too new. Missing and corrupt files are left to their readers."""
    with suppress(OSError, ValueError, RecursionError):
        data = read_file(path)
        # Logs are append-only, so the last complete line has the highest version.
        for record in data.rsplit(b"\n", 2)[-2:-1] if path.suffix == ".jsonl" else [data]:
            check_version(json.loads(record), path)


def check_run_versions(folder: Path) -> None:
    """Raise FormatError if a newer release wrote to a run directory. Changes nothing."""
    for directory in (folder, *folder.glob("agents/*")):
        for name in VERSIONS:
            check_file_version(directory / name)
        # The lower version counts: one corrupt copy is restored from the other.
        version = min(map(read_state_version, directory.glob("state*.safetensors")), default=0)
        if version > STATE_VERSION:
            raise FormatError(describe_version(directory / "state.safetensors", version, STATE_VERSION))


def read_result(folder: Path) -> dict[str, Any]:
    """Read a run's `result.json`. Raises FormatError if it is too new."""
    path = folder / "result.json"
    result: dict[str, Any] = json.loads(path.read_bytes())
    check_version(result, path)
    return result


def read_state_version(path: Path) -> int:
    """Return the version of an agent's state file without loading it, or 0 if it is unreadable."""
    if path.is_file():
        with suppress(OSError), path.open("rb") as file:
            if match := _STATE_FORMAT.search(file.read(4096)):
                return int(match[1])
    return 0


def describe_version(path: Path, version: object, newest: int) -> str:
    """Return the error message for a file that a newer release wrote."""
    return f"{path}: has version {version!r:.40}, but this release reads up to version {newest}; upgrade symphony-fl"
