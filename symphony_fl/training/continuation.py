"""`train --from`: the model, adapter and prompts that a new run takes over from an earlier one."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, load_run_of_adapter
from symphony_fl.config.rows import RowsOptions
from symphony_fl.launch.run_directory import read_run_name
from symphony_fl.storage.adapter_files import CONFIG, adapters_in
from symphony_fl.storage.bases import holds_cores
from symphony_fl.storage.best_adapter import report_initial_adapters
from symphony_fl.storage.folders import home_folder, named_run


@dataclass(frozen=True)
class Start:
    """An adapter to continue from, with its base model, and its run's recipe if it has one."""

    folder: Path
    model: str
    revision: str
    recipe: Recipe | None
    is_on_devices: bool = False

    @property
    def adapter(self) -> dict[str, Any]:
        """The values of a recipe's `adapter` section that initialize a new run from this adapter."""
        if not self.is_on_devices or self.recipe is None:
            return {"start": str(self.folder)} | ({"kind": "cores"} if holds_cores(self.folder) else {})
        shape = self.recipe.adapter.model_dump(include={"rank", "alpha", "targets", "layers"})
        if self.recipe.adapter.kind == "cores":
            shape["kind"] = "cores"
        return shape | {"start": f"run:{read_run_name(self.folder)}"}

    @property
    def rows(self) -> RowsOptions | None:
        """The `tasks.rows` options of the earlier run's dataset, or None unless it had exactly one."""
        return self.recipe.tasks.rows[0] if self.recipe and len(self.recipe.tasks.rows) == 1 else None


def read_start(named: str, *, on_devices: bool = False) -> Start:
    """Resolve `--from` (a run's directory or name, or a PEFT folder) to the adapter and its base model.

    With `on_devices`, a run whose adapter is only on its devices is accepted too. Raises RecipeError.
    """
    folder = named_run(named)
    recipe = load_run_of_adapter(folder)
    if recipe is not None and recipe.cohorts.models and not folder.match("agents/*/*"):
        raise LocalRecipeError(
            f"--from {named}: has several models; name one adapter, such as {home_folder(folder, 0) / 'adapter'}"
        )
    if not adapters_in(folder):
        if on_devices and recipe is not None:
            return Start(folder, recipe.model.name, recipe.model.revision, recipe, is_on_devices=True)
        if (folder / "config.json").is_file():
            raise LocalRecipeError(f"--from {named}: is a whole model; pass it as --model instead")
        problem = "has no adapter on this machine" if folder.is_dir() else "no such run or directory"
        raise LocalRecipeError(
            f"--from {named}: {problem}; name a run from `symphony runs`, or a PEFT folder"
        )
    if recipe is not None:
        homes = sorted(folder.glob("agents/[0-9]*[0-9]"))
        report_initial_adapters(folder, {int(home.name): home for home in homes})
        return Start(folder, recipe.model.name, recipe.model.revision, recipe)
    if (folder / "base").is_dir():  # an export of a local model
        return Start(folder, str(folder / "base"), "", None)
    with suppress(OSError, ValueError, AttributeError, RecursionError):
        config = json.loads((folder / CONFIG).read_bytes())
        return Start(
            folder, str(config.get("base_model_name_or_path") or ""), str(config.get("revision") or ""), None
        )
    return Start(folder, "", "", None)
