"""The files that make a logged adapter a `python_function` model."""

from __future__ import annotations

import json
import platform
import shutil
from contextlib import suppress
from importlib.metadata import PackageNotFoundError
from pathlib import Path
from urllib.parse import urlsplit

import yaml

from symphony_fl.environment import read_install_source
from symphony_fl.tracking.wheel import pack_wheel

LOADER = "symphony_fl.serving.pyfunc"


def write_model_files(folder: Path, recipe: Path, *, agent: int, run_id: str, model_id: str) -> None:
    """Write the files that make a logged adapter an MLflow pyfunc model: MLmodel, the recipe and the requirements."""
    from mlflow.models import Model, ModelSignature
    from mlflow.types import ColSpec, ParamSchema, ParamSpec, Schema

    shutil.copyfile(recipe, folder / "recipe.json")
    # Experiments on built-in skills may have hundreds of agents, with adapters far smaller than a wheel.
    has_rows = json.loads(recipe.read_bytes()).get("tasks", {}).get("rows")
    requirement = _provide_requirement(folder, allow_local=not has_rows)
    (folder / "requirements.txt").write_text(f"{requirement}\n", encoding="utf-8")
    python = platform.python_version()
    environment = {"python": python, "build_dependencies": ["pip"], "dependencies": ["-r requirements.txt"]}
    (folder / "python_env.yaml").write_text(yaml.safe_dump(environment), encoding="utf-8")
    # MLflow would convert inputs to a declared table and drop other columns, so texts and conversations would fail.
    signature = ModelSignature(
        outputs=Schema([ColSpec("string")]), params=ParamSchema([ParamSpec("constrain", "boolean", True)])
    )
    model = Model(signature=signature, run_id=run_id, model_id=model_id, metadata={"agent": agent})
    model.add_flavor(
        "python_function", loader_module=LOADER, python_version=python, env={"virtualenv": "python_env.yaml"}
    )
    model.save(folder / "MLmodel")


def _provide_requirement(folder: Path, *, allow_local: bool) -> str:
    """Return the pip requirement for symphony-fl: the remote URL that it came from, or a wheel written to `folder`.

    `allow_local` also accepts a local URL. It is never the bare name, because
    a package index may hold another project of this name.
    """
    with suppress(ValueError, KeyError):
        source = read_install_source()
        if source and (allow_local or not urlsplit(source.url).scheme.endswith("file")):
            return f"symphony-fl @ {source.url}"
    try:
        name, content = pack_wheel()
    except PackageNotFoundError:  # the code runs from a Flower bundle alone
        return "# Install symphony-fl from its repository."
    (folder / "wheels").mkdir()
    (folder / "wheels" / name).write_bytes(content)
    return f"wheels/{name}"
