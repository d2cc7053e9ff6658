r"""The key file: an agent's private key and the rotations that led to it.

    key = "SFLKEY1\\n" | Ed25519 private key (32 raw bytes) | rotations (196 bytes each, `identity/rotation.py`)
        | SHA-256 of all before (32)

It is one file, so that one rename changes the key and records the rotation. Only its owner may read it. A key of 32
raw bytes placed in a new state directory is adopted and rewritten with a checksum.

    identity.json = {"did": the directory's identity, "pins": whether a peers.json exists}

This record is stored next to the key file, so that a lost or replaced key or pins file is noticed: a missing file
must not turn an agent into another one or drop its owner's requirements. `symphony key DIR --accept` confirms an
intended change.
"""

from __future__ import annotations

import hashlib
import json
import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from symphony_fl.errors import LocalError
from symphony_fl.identity.did_key import (
    KEY_BYTES,
    did_from_public_key,
    generate_private_key,
    public_key_of,
)
from symphony_fl.identity.rotation import (
    MAX_ROTATIONS,
    ROTATION_BYTES,
    follow,
    read_rotations,
    seal_rotation,
)
from symphony_fl.refusals import Refusal
from symphony_fl.storage.folders import read_file, secret_file, write_atomically
from symphony_fl.storage.versions import add_version, check_version
from symphony_fl.stored.states import has_only_convertible_states

KEY_FILE = "key"
RECORD_FILE = "identity.json"
PINS_FILE = "peers.json"
MAGIC = b"SFLKEY1\n"
CHECKSUM_BYTES = 32
STATE = ("state*", "homes/*/state*")  # glob patterns of the state committed under a key


class KeyFileError(LocalError, RuntimeError):
    """A key must not be used. The message names the file, the problem and the remedy."""


@dataclass(frozen=True)
class KeyFile:
    """A private key and its rotation statements, oldest first."""

    private_key: bytes
    rotations: bytes

    @property
    def did(self) -> str:
        """The did:key of the current key, which changes with every rotation."""
        return did_from_public_key(public_key_of(self.private_key))

    def to_bytes(self) -> bytes:
        """Serialize the file, with its checksum."""
        data = MAGIC + self.private_key + self.rotations
        return data + hashlib.sha256(data).digest()

    def has_been(self, did: str) -> bool:
        """Return whether `did` is this identity's current key or one that was rotated to it."""
        if did == self.did:
            return True
        try:
            steps = follow(did, read_rotations(self.rotations))
        except Refusal:
            return False
        return any(step.new == self.did for step in steps)


@dataclass(frozen=True)
class Record:
    """The last known contents of a directory. `did` is "" before it has a key."""

    did: str = ""
    pins: bool = False


def open_key_file(path: Path, *, accept: bool = False) -> KeyFile:
    """Load the identity at `path`, generating a key on first use, and record it in the folder's `identity.json`.

    A raw key is rewritten with a checksum.

    Parameters
    ----------
    accept : trust the directory's current contents: adopt any intact key, replace a missing one, and rewrite the record

    Raises
    ------
    KeyFileError
        The file is another user's, or others may read it or change its folder. Or it is corrupt, has been replaced,
        or has been removed.
    """
    folder = path.parent
    _check_folder(folder)
    record = Record() if accept else read_record(folder)
    has_identity = bool(record.did) or (not accept and bool(_list_states(folder)))
    if not os.path.lexists(path):
        if has_identity:
            raise KeyFileError(
                f"{path}: missing, but this folder belongs to {record.did or 'an agent with saved state'}; "
                f"restore it from a backup, or create a new identity with: symphony key {folder} --accept"
            )
        write_atomically(path, KeyFile(generate_private_key(), b"").to_bytes(), mode=0o600)
    data = secret_file(path, None, _build_permission_error)
    key_file = _parse_key_file(path, data)
    if not record.did and not data.startswith(MAGIC) and has_only_convertible_states(_list_states(folder)):
        # Write the record before converting the key, so that a kill in between is harmless.
        adopted = replace(record, did=key_file.did)
        _write_record(folder, record, adopted)
        record = adopted
    if has_identity and not (record.did and key_file.has_been(record.did)):
        conflict = f"belongs to {record.did}" if record.did else f"has saved state and no {RECORD_FILE}"
        raise KeyFileError(
            f"{path}: contains the key of {key_file.did}, but this folder {conflict}; restore the original files, "
            f"or accept this identity with: symphony key {folder} --accept"
        )
    if not data.startswith(MAGIC):
        write_atomically(path, key_file.to_bytes(), mode=0o600)
    pins = os.path.lexists(folder / PINS_FILE) if accept else record.pins
    _write_record(folder, record, Record(key_file.did, pins))
    return key_file


def rotate_key(path: Path) -> KeyFile:
    """Replace the key file's key with a new one, signed by the old, and return the new contents.

    The caller must hold the directory's lock.

    Raises
    ------
    KeyFileError
        As for `open_key_file`, or the identity has reached `MAX_ROTATIONS`.
    """
    old = open_key_file(path)
    rotations = read_rotations(old.rotations)
    if len(rotations) == MAX_ROTATIONS:
        raise KeyFileError(
            f"{path}: reached the limit of {MAX_ROTATIONS} key rotations; create a new identity"
        )
    new_key = generate_private_key()
    counter = rotations[-1].counter + 1 if rotations else 1
    statement = seal_rotation(old.private_key, new_key, counter)
    write_atomically(path, KeyFile(new_key, old.rotations + statement).to_bytes(), mode=0o600)
    return open_key_file(path)


def check_pins(folder: Path, refusal: Callable[[str], Exception]) -> None:
    """Note in `identity.json` that the folder has `peers.json`, the file of pinned peer keys.

    If it had one before and the file is now missing, raise the exception that the second argument builds.
    """
    record = read_record(folder)
    if os.path.lexists(folder / PINS_FILE):
        _write_record(folder, record, replace(record, pins=True))
    elif record.pins:
        raise refusal(
            f"{folder / PINS_FILE}: missing, but this agent had pins; restore it, "
            f"or continue without pins with: symphony key {folder} --accept"
        )


def read_record(folder: Path) -> Record:
    """Read a directory's identity record, which is empty for a new directory.

    Raises
    ------
    KeyFileError
        The record is corrupt.
    """
    path = folder / RECORD_FILE
    if not os.path.lexists(path):
        return Record()
    try:
        values = json.loads(read_file(path))
        check_version(values, path, error=KeyFileError)
        did = values["did"]
        pins = values["pins"]
        if not isinstance(did, str) or type(pins) is not bool:
            raise ValueError("did must be a string and pins must be a boolean")
    except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise KeyFileError(
            f"{path}: corrupt ({error}); if the key and {PINS_FILE} are correct, "
            f"run: symphony key {folder} --accept"
        ) from None
    return Record(did, pins)


def _write_record(folder: Path, old: Record, new: Record) -> None:
    """Write `new` to `identity.json` atomically, unless it equals `old` and the file exists."""
    if new != old or not (folder / RECORD_FILE).exists():
        data = json.dumps(add_version({"did": new.did, "pins": new.pins}, RECORD_FILE)).encode()
        try:
            write_atomically(folder / RECORD_FILE, data, mode=0o600)
        except IsADirectoryError:
            raise KeyFileError(f"{folder / RECORD_FILE}: is a folder; remove it") from None


def _parse_key_file(path: Path, data: bytes) -> KeyFile:
    """Parse a key file, either checksummed or a raw key.

    Raises
    ------
    KeyFileError
        The file is truncated or corrupt.
    """
    remedy = "restore it from a backup; it cannot be repaired"
    start, end = (len(MAGIC), len(data) - CHECKSUM_BYTES) if data.startswith(MAGIC) else (0, len(data))
    private_key = data[start : start + KEY_BYTES]
    rotations = data[start + KEY_BYTES : end]
    if end - start < KEY_BYTES or len(rotations) % ROTATION_BYTES:
        raise KeyFileError(
            f"{path}: has {len(data)} bytes; expected a {KEY_BYTES}-byte key and {ROTATION_BYTES} bytes per "
            f"rotation, plus header and checksum; {remedy}"
        )
    if start and hashlib.sha256(data[:end]).digest() != data[end:]:
        raise KeyFileError(f"{path}: corrupt (checksum mismatch); {remedy}")
    key_file = KeyFile(private_key, rotations)
    if rotations and read_rotations(rotations)[-1].new != key_file.did:
        raise KeyFileError(f"{path}: corrupt (its rotations lead to another key); {remedy}")
    return key_file


def _list_states(folder: Path) -> list[Path]:
    """Return the files of saved agent states, directly in the folder or under `homes/`."""
    return [file for pattern in STATE for file in folder.glob(pattern)]


def _build_permission_error(reason: str) -> KeyFileError:
    """Return a KeyFileError that adds advice on a leaked or lost key to `reason`."""
    return KeyFileError(
        f"{reason} (if the key may have leaked, run symphony key --rotate; if it is lost, restore it from a backup)"
    )


def _check_folder(folder: Path) -> None:
    """Raise KeyFileError if, on POSIX, the group or other users may write to the folder."""
    mode = stat.S_IMODE(folder.stat().st_mode)
    if os.name == "posix" and mode & 0o022:
        raise KeyFileError(
            f"{folder}: mode {mode:04o} lets other users replace the key; run chmod go-w on this folder"
        )
