"""Missing weights are downloaded before a simulation, and a missing common start is built while Flower starts."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from symphony_fl.build.components import agent_rank
from symphony_fl.build.learners import recipe_policy, recipe_start, start_name
from symphony_fl.build.sources import find_starter
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.config.rows import is_model_writer
from symphony_fl.environment import APP_FOLDER, PYTHON
from symphony_fl.launch.local_superlink import stop
from symphony_fl.launch.progress import Progress
from symphony_fl.learning.model.download import download_weights
from symphony_fl.learning.model.model_cache import list_shipped, models_folder
from symphony_fl.learning.model.model_check import chosen_device

CODE = (
    "import sys; from symphony_fl.launch.watchdog import die_with_launcher; die_with_launcher(); "
    "from symphony_fl.launch.prebuild import build; build(sys.stdin.read())"
)


def download_models(recipe: Recipe, progress: Progress) -> None:
    """Obtain the recipe's model, its starter and any writer of questions, so that no handshake or round waits."""
    download_weights(recipe.model.name, recipe.model.revision, progress)
    for rows in recipe.tasks.rows:
        if is_model_writer(rows.writer):
            download_weights(rows.writer, "", progress)
    _train_starters(recipe, progress)


def _train_starters(recipe: Recipe, progress: Progress) -> None:
    """Train the starters that are neither shipped nor cached, which takes longer than a handshake may."""
    for cohort, agent in _pick_one_per_cohort(recipe):
        if (starter := find_starter(cohort)) and starter.is_missing():
            from symphony_fl.learning.model.adapters import release_models

            starter.load(recipe_policy(cohort, agent), progress)
            release_models()


def missing_start(recipe: Recipe, cache: Path | None = None) -> bool:
    """Return whether a CPU run needs a bootstrapped initial adapter that is neither cached nor shipped."""
    names = {start_name(*one) for one in _pick_one_per_cohort(recipe)} - {""}
    return any(_is_missing(name, cache) for name in names) and chosen_device(recipe.model.device) == "cpu"


def build(recipe_json: str) -> None:
    """Build the recipe's missing model and initial adapter, each atomically."""
    from symphony_fl.learning.model.base_model import ensure_built  # loads torch

    recipe = recipe_from_json(recipe_json, files=True)
    ensure_built(recipe.model.name)
    if missing_start(recipe):
        for cohort, agent in _pick_one_per_cohort(recipe):
            recipe_start(cohort, recipe_policy(cohort, agent), agent)


def _pick_one_per_cohort(recipe: Recipe) -> list[tuple[Recipe, int]]:
    """Return the recipe and an agent id for each model and LoRA rank."""
    agents = {agent_rank(recipe, agent): agent for agent in range(recipe.agents)}
    return [(cohort, agent) for cohort in recipe.list_cohorts() for agent in agents.values()]


@contextmanager
def built_meanwhile(recipe: Recipe, environment: dict[str, str], progress: Progress) -> Iterator[None]:
    """Build a missing initial adapter in a background process during the block.

    The agents wait for the builder's lock. If that process fails, one of them builds instead.

    Parameters
    ----------
    recipe
        Of the run.
    environment
        Of the run; the builder ends with the launcher that it names.
    progress
        Called if there is something to build.
    """
    if recipe.model.quantization != "none" and chosen_device(recipe.model.device) == "cpu":
        progress("the first 4-bit run of a model quantizes it: up to a minute per billion parameters")
    if not missing_start(recipe):
        yield
        return
    progress("preparing the initial adapter in the background (first run only); the agents start afterwards")
    with tempfile.TemporaryFile() as file:  # a recipe with long prompts does not fit on a command line
        file.write(recipe.to_json().encode())
        file.seek(0)
        process = subprocess.Popen(
            [*PYTHON, "-c", CODE],
            env={**os.environ, **environment},
            cwd=APP_FOLDER,
            stdin=file,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
    try:
        yield
    finally:
        stop(process)


def _is_missing(name: str, cache: Path | None) -> bool:
    """Return whether no build called `name` is shipped or in `cache`, by default the model cache."""
    cached = (models_folder() if cache is None else cache).glob(f"{name}-*")
    shipped = any(entry.startswith(f"{name}-") for entry in list_shipped())
    return not shipped and not any(path.is_dir() for path in cached)
