"""A cache of the model folders that this project builds. Each is built once, atomically.

A plug-in can ship packed folders (`ModelSpec.shipped`), which are unpacked instead of built. They are text,
because Flower does not bundle weights with an app. A folder's name includes a digest of its build settings,
so after they change it is built locally until `scripts/ship_models.py` packs it again.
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
    """Return the folder of built models: $SYMPHONY_CACHE/models, or else one in the user's cache."""
    root = os.environ.get("SYMPHONY_CACHE") or platformdirs.user_cache_dir("symphony-fl")
    return Path(root).expanduser() / "models"


def build_once(cache: Path, name: str, build: Callable[[Path], None]) -> Path:
    """Return ``cache/name``, first creating it atomically with ``build(folder)`` if it is missing.

    A shipped folder of that name is unpacked instead of built. A lock ensures that concurrent processes build
    it only once. A killed build leaves nothing under the final name, and the next build removes its remains.
    """
    final = cache / name
    if final.is_dir():
        return final
    cache.mkdir(parents=True, exist_ok=True)
    with FileLock(cache / f"{name}.lock"):
        if final.is_dir():
            return final
        prefix = f".{name}-building-"
        for remains in cache.glob(f"{prefix}*"):  # safe, because the lock excludes other builds
            shutil.rmtree(remains)
        staging = Path(tempfile.mkdtemp(prefix=prefix, dir=cache))
        try:
            if packed := list_shipped().get(name):
                unpack(packed.read_text("ascii"), staging)
            else:
                build(staging)
            staging.chmod(0o755)  # mkdtemp creates folders with mode 0700
            for path in (*sorted(staging.rglob("*")), staging):
                _sync(path)
            staging.rename(final)
            _sync(cache)
        finally:
            shutil.rmtree(staging, ignore_errors=True)  # already renamed if the build succeeded
    return final


def is_shipped(name: str) -> bool:
    """Return whether a folder of this name ships with a package."""
    return name in list_shipped()


def list_shipped() -> dict[str, Path]:
    """Return the packed folders of all registered models, by name."""
    folders = [registry.get_model_spec(name).shipped for name in registry.items("models")]
    return {path.stem: path for folder in folders if folder for path in folder.glob("*.json")}


def pack(folder: Path) -> str:
    """Pack a folder's files as JSON: by name, compressed with a checksum, in base64."""
    compressor = zstandard.ZstdCompressor(level=19, write_checksum=True)
    files = {
        path.name: base64.b64encode(compressor.compress(path.read_bytes())).decode("ascii")
        for path in sorted(folder.iterdir())
    }
    return json.dumps(files, indent=1) + "\n"


def unpack(packed: str, folder: Path) -> None:
    """Extract the output of `pack` into ``folder``."""
    for name, content in json.loads(packed).items():
        (folder / name).write_bytes(zstandard.decompress(base64.b64decode(content)))


def _sync(path: Path) -> None:
    """Flush a file, or a folder's listing, to disk."""
    handle = os.open(path, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)
