"""The settings with which `load` opens an export on a database or with tools. They name no path, server or code."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_row_paths
from symphony_fl.config.recipe import RecipeError, build_recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.learning.saved_adapter import CONFIG
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.stored.added_options import fill_added_options

SETTINGS = "symphony.json"
_KEYS = {
    "model": ("dtype", "quantization", "revision"),
    "adapter": ("targets", "layers"),
    "learner": ("max_new_tokens", "supervised"),
    "tasks": ("prompt", "system", "thinking"),
}


def runs_queries(skill: object) -> bool:
    """Return whether a skill's answers have rows."""
    return isinstance(skill, PromptAnswer) and type(skill).run_answer is not PromptAnswer.run_answer


def omits_joins(recipe: Recipe) -> bool:
    """Return whether a model writes queries in the short form, which runs only after Symphony-FL has completed it."""
    return any(
        "grammar" in get_source(rows).own_options and rows.grammar != "templates"
        for rows in recipe.tasks.rows
    )


def is_export(folder: Path) -> bool:
    """Return whether a folder holds an adapter or a merged model, instead of a run."""
    return not (folder / "recipe.json").exists() and any(
        (folder / name).exists() for name in (CONFIG, "config.json")
    )


def write_settings(recipe: Recipe, folder: Path) -> None:
    """Write the settings of a run whose export needs `load`; nothing for any other run."""
    settings = _select_settings(recipe.model_dump())
    if settings["tasks"]["rows"]:
        (folder / SETTINGS).write_text(json.dumps(settings, indent=2), encoding="utf-8")


def read_export(folder: Path) -> tuple[Recipe, Path | None]:
    """Return an export's recipe, and its adapter unless that is merged. Raises RecipeError."""
    adapter = folder if (folder / CONFIG).exists() else None
    try:
        stored = json.loads((folder / SETTINGS).read_bytes())
        fill_added_options(Recipe, stored)
        settings = _select_settings(stored)
        if adapter is None:
            settings["model"] |= {"name": str(folder), "revision": "", "quantization": "none"}
        elif (folder / "base").is_dir():
            settings["model"] |= {"name": str(folder / "base"), "revision": ""}
        else:
            settings["model"]["name"] = json.loads((folder / CONFIG).read_bytes())["base_model_name_or_path"]
    except OSError, ValueError, KeyError, TypeError:
        raise RecipeError(
            f"{folder}: has no readable {SETTINGS}, which only exports of runs on databases or with tools have; "
            "export the run again, or load the run itself"
        ) from None
    return build_recipe({"name": "export"} | settings, []), adapter


def list_load_arguments(recipe: Recipe) -> list[str]:
    """Return the arguments of `load` that apply to a recipe."""
    return [name for rows in recipe.tasks.rows for name in get_source(rows).load_arguments]


def replace_inputs(recipe: Recipe, arguments: dict[str, Any]) -> Recipe:
    """Return a recipe whose agents all use this `database`, or this `env` and `tools`. Raises RecipeError."""
    for name in arguments.keys() - list_load_arguments(recipe):
        subject = "on a database" if name == "database" else "with tools"
        raise RecipeError(f"{name}: the model was not trained {subject}; remove the argument")
    update = {"source": arguments["database"], "files": []} if "database" in arguments else dict(arguments)
    resolve_row_paths({"tasks": {"rows": [update]}}, Path.cwd())
    rows = [
        one.model_copy(update=update) if arguments.keys() & get_source(one).load_arguments else one
        for one in recipe.tasks.rows
    ]
    return recipe.model_copy(update={"tasks": recipe.tasks.model_copy(update={"rows": rows})})


def _select_settings(values: dict[str, Any]) -> dict[str, Any]:
    """Return only the values of a recipe that shape answers. An export may come from anyone."""
    settings = {
        name: {key: values[name][key] for key in keys if key in values[name]} for name, keys in _KEYS.items()
    }
    options = [RowsOptions.model_validate(rows) for rows in values["tasks"]["rows"]]
    rows = [
        one.model_dump(include=set(keys)) for one in options if (keys := get_source(one).exported_options)
    ]
    settings["tasks"] |= {"rows": rows, "skills": [one["name"] for one in rows]}
    return settings
