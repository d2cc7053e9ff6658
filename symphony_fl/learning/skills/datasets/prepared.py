"""The manifest of a folder that `symphony data` prepared. Its digests ensure that all agents use the same rows.

``source.json`` in that folder:

    {"format": 1, "splits": {"train": {"rows": 7473, "left_out": {"too long": 2},
                                       "files": {"train.jsonl": [bytes, sha256], ...}}}}

A split is named by the digest of its files' digests, which a recipe may name, too: ``gsm8k=/data:train@0123...``.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from symphony_fl.learning.skills.base import SkillError

FILE = "source.json"
DIGEST_DIGITS = 16
_FORMAT = 1
_LARGE = (
    ".sqlite"  # databases have gigabytes: they are read whole when a folder is made, later only their size
)


@dataclass(frozen=True)
class Split:
    """One split of a prepared folder; ``files``: name -> (bytes, SHA-256)."""

    rows: int
    left_out: Mapping[str, int]
    files: Mapping[str, tuple[int, str]]

    @property
    def digest(self) -> str:
        """16 hexadecimal digits over the names and digests of its files."""
        named = json.dumps({name: digest for name, (_, digest) in self.files.items()}, sort_keys=True)
        return hashlib.sha256(named.encode()).hexdigest()[:DIGEST_DIGITS]


def described(folder: Path, names: list[str]) -> dict[str, tuple[int, str]]:
    """Return the size in bytes and the SHA-256 of each named file in the folder, for `Split.files`."""
    return {name: ((folder / name).stat().st_size, _sha256(folder / name)) for name in sorted(names)}


def write_splits(folder: Path, splits: Mapping[str, Split]) -> None:
    """Write the manifest ``source.json``, with each split's row counts and file digests, to the folder."""
    entries = {
        name: {"rows": split.rows, "left_out": dict(split.left_out), "files": dict(split.files)}
        for name, split in splits.items()
    }
    (folder / FILE).write_text(json.dumps({"format": _FORMAT, "splits": entries}, indent=1) + "\n", "utf-8")


def check_split(folder: Path, split: str, digest: str = "") -> bool:
    """Verify a split's files against the manifest of `symphony data`. Return False if the folder has no manifest.

    True means that its rows need no further checks. SQLite files are compared by size only.

    Raises
    ------
    SkillError
        Its files are not those that were prepared, or the split's digest is not the given one.
    """
    if not (folder / FILE).is_file():
        if digest:
            raise SkillError(
                f"folder {folder}: cannot check digest {digest} without {FILE}; run symphony data"
            )
        return False
    try:
        entry = json.loads((folder / FILE).read_text("utf-8"))["splits"][split]
        files = {name: (int(size), str(sha256)) for name, (size, sha256) in entry["files"].items()}
        manifest = Split(entry["rows"], entry["left_out"], files)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise SkillError(
            f"{folder / FILE}: no split {split!r}, or corrupt ({type(error).__name__})"
        ) from None
    for name, (size, sha256) in manifest.files.items():
        file = folder / name
        same = file.is_file() and file.stat().st_size == size
        if not same or (file.suffix != _LARGE and _sha256(file) != sha256):
            raise SkillError(f"{file}: missing or changed since it was prepared; run symphony data again")
    if digest and manifest.digest != digest:
        raise SkillError(f"folder {folder}, {split}: has digest {manifest.digest}, the recipe names {digest}")
    return True


def _sha256(file: Path) -> str:
    """Return the SHA-256 of a file's contents in hexadecimal."""
    with file.open("rb") as opened:
        return hashlib.file_digest(opened, "sha256").hexdigest()
