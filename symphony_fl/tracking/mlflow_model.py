"""The files that make a logged adapter a `python_function` model."""

from __future__ import annotations

import platform
import shutil
from contextlib import suppress
from pathlib import Path

import yaml

from symphony_fl.environment import read_install_source

LOADER = "symphony_fl.serving.pyfunc"


def write_model_files(folder: Path, recipe: Path, *, agent: int, run_id: str, model_id: str) -> None:
    """Write the files that make a logged adapter an MLflow pyfunc model: MLmodel, the recipe and the requirements."""
    from mlflow.models import Model

    shutil.copyfile(recipe, folder / "recipe.json")
    (folder / "requirements.txt").write_text(f"{_format_requirement()}\n", encoding="utf-8")
    python = platform.python_version()
    environment = {"python": python, "build_dependencies": ["pip"], "dependencies": ["-r requirements.txt"]}
    (folder / "python_env.yaml").write_text(yaml.safe_dump(environment), encoding="utf-8")
    model = Model(run_id=run_id, model_id=model_id, metadata={"agent": agent})
    model.add_flavor(
        "python_function", loader_module=LOADER, python_version=python, env={"virtualenv": "python_env.yaml"}
    )
    model.save(folder / "MLmodel")


def _format_requirement() -> str:
    """Return the pip requirement for symphony-fl, with the URL that it was installed from if that is known.

    A package index may hold another project of this name.
    """
    with suppress(ValueError, KeyError):
        if source := read_install_source():
            return f"symphony-fl @ {source.url}"
    return "symphony-fl"
