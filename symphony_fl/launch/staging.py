"""A copy of the app with only the files that Flower bundles.

`flwr run` walks the whole app folder before it drops the files that do not belong in the bundle. In a
checkout that includes the virtual environment: 63,097 files and 11 CPU seconds per run, where a copy of the
sources takes 2.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path

from symphony_fl.storage.temporary import temporary_folder

FILES = {"pyproject.toml": "extra_metadata/pyproject.toml", "LICENSE": "licenses/LICENSE"}
"""Files of a checkout, and their places in an installed wheel's metadata."""
PACKAGES = ("symphony_fl", "strategies", "clients", "recipes")
NAME = "app"  # Flower rejects app folders with underscores in their names, and temporary names may hold some


@contextmanager
def staged(app: Path) -> Iterator[Path]:
    """Yield a temporary copy of `app` to launch from. Flower has uploaded the bundle when `flwr run` returns."""
    with temporary_folder("symphony-app-") as folder:
        copy = folder.path / NAME
        copy.mkdir()
        for name in FILES:
            (copy / name).write_text(_read_project_file(app, name), encoding="utf-8")
        for name in PACKAGES:
            shutil.copytree(app / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
        yield copy


def _read_project_file(app: Path, name: str) -> str:
    """Read one of `FILES` from the metadata of a wheel installed in `app`, or else from the checkout `app`."""
    for installed in distributions(name="symphony-fl", path=[str(app)]):
        if text := installed.read_text(FILES[name]):
            return text
    return (app / name).read_text(encoding="utf-8")
