"""The record, in a saved adapter's folder, of the base model's weights that it was trained on."""

from __future__ import annotations

import json
from pathlib import Path

from symphony_fl.storage.folders import FolderError, read_file
from symphony_fl.storage.versions import FormatError, add_version, check_version

BASE_RECORD = "base_model.json"


def write_base_record(adapter: Path, digest: bytes, precision: str) -> None:
    """Record the digest of the base model's weights, as loaded in `precision`."""
    values = add_version({"digest": digest.hex(), "precision": precision}, BASE_RECORD)
    (adapter / BASE_RECORD).write_text(json.dumps(values, indent=2), encoding="utf-8")


def check_base_record(adapter: Path, name: str, digest: bytes, precision: str) -> None:
    """Raise FolderError if the adapter was trained on other weights than the model `name` has now.

    An adapter without a record passes, and so does one of another `precision`, whose digest is not comparable.
    """
    if not (path := adapter / BASE_RECORD).exists():
        return
    try:
        values = json.loads(read_file(path))
        check_version(values, path)
        is_changed = values["precision"] == precision and values["digest"] != digest.hex()
    except ValueError, KeyError, TypeError:
        raise FormatError(f"{path}: is corrupt; restore it, or delete it to skip the model's check") from None
    if is_changed:
        raise FolderError(
            f"model {name}: its weights have changed since the adapter was trained; restore them, or train again"
        )
