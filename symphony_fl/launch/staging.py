"""A copy of the app with only the files that `fab-include` lists in pyproject.toml.

`flwr run` walks the whole app folder before it drops the files that do not belong in the bundle. In a
checkout that includes the virtual environment: 63,097 files and 11 CPU seconds per run, where a copy of the
sources takes 2.
"""

from __future__ import annotations

import shutil
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path

from symphony_fl.storage.temporary import temporary_folder

FILES = {"pyproject.toml": "extra_metadata/pyproject.toml", "LICENSE": "licenses/LICENSE"}
"""Files of a checkout, and their places in an installed wheel's metadata."""
NAME = "app"  # Flower rejects app folders with underscores in their names, and temporary names may hold some


@contextmanager
def staged(app: Path) -> Iterator[Path]:
    """Yield a temporary copy of `app` to launch from. Flower has uploaded the bundle when `flwr run` returns."""
    with temporary_folder("symphony-app-") as folder:
        copy = folder.path / NAME
        copy.mkdir()
        for name in FILES:
            (copy / name).write_text(_read_project_file(app, name), encoding="utf-8")
        for file in _list_package_files(app):
            target = copy / file.relative_to(app)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, target)
        yield copy


def _list_package_files(app: Path) -> Iterator[Path]:
    """Yield the files of `fab-include`, apart from `FILES`. Each pattern is a glob from the app's root."""
    project = tomllib.loads(_read_project_file(app, "pyproject.toml"))
    for pattern in project["tool"]["flwr"]["app"]["fab-include"]:
        glob = pattern.removeprefix("/")
        if glob not in FILES:
            yield from (file for file in app.glob(glob) if file.is_file())


def _read_project_file(app: Path, name: str) -> str:
    """Read one of `FILES` from the metadata of a wheel installed in `app`, or else from the checkout `app`."""
    for installed in distributions(name="symphony-fl", path=[str(app)]):
        if text := installed.read_text(FILES[name]):
            return text
    return (app / name).read_text(encoding="utf-8")
