"""Folders of models this project builds itself: made once, whole or not at all.

A plug-in can ship packed folders (`ModelSpec.shipped`), which are unpacked instead of built. They are text, since
Flower bundles no weights with an app. A folder's name has a digest of all that its content follows from. So one whose
ingredients have changed is built anew, until `scripts/ship_models.py` has packed it again.
"""

from __future__ import annotations

import base64
import json
import os
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

import platformdirs
import zstandard
from filelock import FileLock

from symphony_fl import registry


def models_folder() -> Path:
    """Where built models are cached: $SYMPHONY_CACHE/models, else the user's cache folder."""
    root = os.environ.get("SYMPHONY_CACHE") or platformdirs.user_cache_dir("symphony-fl")
    return Path(root).expanduser() / "models"


def build_once(cache: Path, name: str, build: Callable[[Path], None]) -> Path:
    """The folder ``cache/name``; when it is not there, what ``build(folder)`` writes becomes it in one rename.

    What is shipped under that name takes the place of a build. Two processes that need it at once build it once: the
    second waits on a lock. A build that is killed leaves nothing under the final name, and its remains are removed by
    the next one.
    """
    final = cache / name
    if final.is_dir():
        return final
    cache.mkdir(parents=True, exist_ok=True)
    with FileLock(cache / f"{name}.lock"):
        if final.is_dir():
            return final
        prefix = f".{name}-building-"
        for remains in cache.glob(f"{prefix}*"):  # no other process builds: we hold the lock
            shutil.rmtree(remains)
        aside = Path(tempfile.mkdtemp(prefix=prefix, dir=cache))
        try:
            if packed := list_shipped().get(name):
                unpack(packed.read_text("ascii"), aside)
            else:
                build(aside)
            aside.chmod(0o755)  # mkdtemp's folders are their maker's alone
            for path in (*sorted(aside.rglob("*")), aside):
                _sync(path)
            aside.rename(final)
            _sync(cache)
        finally:
            shutil.rmtree(aside, ignore_errors=True)  # gone under that name when all went well
    return final


def is_shipped(name: str) -> bool:
    """Whether that folder travels with the package."""
    return name in list_shipped()


def list_shipped() -> dict[str, Path]:
    """Return the packed folders of all registered models, by name."""
    folders = [registry.get_model_spec(name).shipped for name in registry.items("models")]
    return {path.stem: path for folder in folders if folder for path in folder.glob("*.json")}


def pack(folder: Path) -> str:
    """The files of a folder as JSON: by name, compressed, with a checksum, in base 64."""
    compressor = zstandard.ZstdCompressor(level=19, write_checksum=True)
    files = {
        path.name: base64.b64encode(compressor.compress(path.read_bytes())).decode("ascii")
        for path in sorted(folder.iterdir())
    }
    return json.dumps(files, indent=1) + "\n"


def unpack(packed: str, folder: Path) -> None:
    """Write the files that `pack` was given into ``folder``."""
    for name, content in json.loads(packed).items():
        (folder / name).write_bytes(zstandard.decompress(base64.b64decode(content)))


def _sync(path: Path) -> None:
    """What lies under ``path`` reaches the disk; for a folder, its list of names."""
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)
