"""Creation and resumption of a run directory.

A resumed run keeps its recipe, result and tracking status until its agents have accepted the handshake. Until then,
changed settings are held in a separate file.
"""

from __future__ import annotations

import json
import secrets
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, check_run_folder, load_recipe
from symphony_fl.config.resources import RESOURCES_FILE
from symphony_fl.environment import APP_FOLDER
from symphony_fl.launch.autonomous_state import STOP_FILE, read_autonomous_state
from symphony_fl.launch.local_superlink import LaunchError
from symphony_fl.launch.machine import origin
from symphony_fl.metrics.history import History
from symphony_fl.storage.folders import (
    ORIGIN,
    closed_run_folder,
    home_folder,
    locked,
    quote_path,
    record_run,
    write_atomically,
    write_json,
)
from symphony_fl.storage.outputs import check_run_files
from symphony_fl.storage.versions import check_run_versions
from symphony_fl.stored.added_options import VERSION
from symphony_fl.tracking.destination import check_experiment, resolve_destination, save_environment
from symphony_fl.tracking.spool import ENTRIES, PARENT

RECIPE, RESULT, AGENTS = "recipe.json", "result.json", "agents.json"
LOCK_SECONDS = 30.0  # the processes of a killed run may take a while to exit


def load_resumed_recipe(folder: Path, overrides: Sequence[str] = ()) -> Recipe:
    """Return a run's recipe with the operator's overrides. Raises RecipeError for settings that cannot change."""
    check_run_versions(folder)
    for override in overrides:
        key, equals, _ = override.partition("=")
        if equals and key not in ("rounds", "tracking.plots") and not key.startswith("limits."):
            raise RecipeError(
                f"{override}: a resumed run can change only rounds, limits.* and tracking.plots; "
                f"start a new run with: symphony run {quote_path(folder / RECIPE)} {override}"
            )
    stored = load_recipe(str(folder / RECIPE))
    if not overrides:
        return stored
    changed = load_recipe(str(folder / RECIPE), overrides)
    recipe = stored.model_copy(
        update={key: getattr(changed, key) for key in ("rounds", "limits", "tracking")}
    )
    if recipe.identity != stored.identity:  # in version 1, it depends on every setting
        recipe = recipe.model_copy(update={"version": VERSION, "stored_identity": stored.identity})
    return recipe


def adopt_stored_recipe(recipe: Recipe, folder: Path) -> Recipe:
    """Return the directory's stored recipe if it has the same settings, and otherwise `recipe`.

    A converted run thus keeps its identity.
    """
    stored = _read_stored_recipe(recipe, folder) if (folder / RECIPE).exists() else recipe
    return stored if stored.digest == recipe.digest else recipe


def check_resumable(recipe: Recipe, folder: Path) -> None:
    """Raise RecipeError unless `recipe` can continue the run in `folder`."""
    check_run_versions(folder)
    stored = _read_stored_recipe(recipe, folder)
    same_store = stored.tracking == recipe.tracking.model_copy(update={"plots": stored.tracking.plots})
    if not (same_store and recipe.can_resume(stored)):
        check_run_folder(recipe, folder)
    if recipe.autonomous and recipe.rounds != stored.rounds:
        _check_extension(recipe, stored, folder)
    if recipe.rounds >= stored.rounds and recipe.strategy.name != "fedavg":
        return
    history = History(folder / "history.jsonl")
    trained = max(history.rounds("train"), default=0)
    if recipe.rounds < stored.rounds and recipe.rounds <= trained:
        raise RecipeError(
            f"rounds = {recipe.rounds}: must be above {trained}, the round that this run has reached"
        )
    if recipe.strategy.name == "fedavg" and trained and recipe.rounds not in history.rounds("evaluate"):
        raise RecipeError(
            "strategy = 'fedavg': cannot be resumed, because its global adapter is not saved; "
            f"start a new run with: symphony run {quote_path(folder / RECIPE)} rounds={recipe.rounds}"
        )


def _check_extension(recipe: Recipe, stored: Recipe, folder: Path) -> None:
    """Raise RecipeError if an autonomous run's devices would not honour the new number of rounds."""
    state = read_autonomous_state(folder)
    expired = state is not None and state.deadline is not None and state.deadline <= time.time()
    if expired or (folder / STOP_FILE).exists():
        problem = "a stop order or time limit is final; start a new run with: symphony run "
        problem += f"{quote_path(folder / RECIPE)}"
    elif recipe.open_ended:
        problem = f"an open-ended run has no last round; end it with: symphony stop {quote_path(folder)}"
    elif state is not None and recipe.rounds < stored.rounds:
        problem = f"devices may be past that round; end the run with: symphony stop {quote_path(folder)}"
    else:
        return
    raise RecipeError(f"rounds = {recipe.rounds}: {problem}")


def check_tracking(recipe: Recipe, folder: Path | None = None) -> None:
    """Raise FolderError if the run's MLflow experiment is deleted."""
    check_experiment(resolve_destination(recipe.tracking.uri, recipe.tracking.experiment, folder))


def prepare_folder(recipe: Recipe, folder: Path) -> Path:
    """Create a run directory, or check that its run can be resumed. Return the path of the stored recipe.

    Raises
    ------
    RecipeError
        The directory holds a run that `recipe` cannot continue, or one that is in progress.
    """
    closed_run_folder(folder)
    with lock_run(folder):
        if (folder / RECIPE).exists():
            check_resumable(recipe, folder)
            record_run(folder)  # it may have moved
        else:
            create_run(recipe, folder)
            write_json(folder / ORIGIN, origin(APP_FOLDER))
    return folder / RECIPE


def create_run(recipe: Recipe, folder: Path) -> None:
    """Store a new run's recipe and tracking destination, and add it to the list of runs. The caller holds the lock.

    Raises FolderError if the run would replace a file.
    """
    check_run_files(folder)
    save_environment(folder)
    record_run(folder)
    write_atomically(folder / RECIPE, recipe.to_json().encode())


def reopen_run(recipe: Recipe, folder: Path) -> float:
    """Remove the previous result and store changed settings. Return the result's seconds, or 0 without a result."""
    seconds = 0.0
    with suppress(OSError, ValueError, KeyError, TypeError):
        seconds = float(json.loads((folder / RESULT).read_bytes())["seconds"])
    (folder / RESULT).unlink(missing_ok=True)
    if (folder / RECIPE).exists() and _read_stored_recipe(recipe, folder).digest != recipe.digest:
        write_atomically(folder / RECIPE, recipe.to_json().encode())
    return seconds


@contextmanager
def lock_run(folder: Path) -> Iterator[None]:
    """Hold a run's lock. Raises RecipeError if another process still holds it after `LOCK_SECONDS`."""
    busy = RecipeError(f"run-dir = {str(folder)!r}: another process is using this directory")
    with locked(folder / "run.lock", LOCK_SECONDS, busy):
        yield


def read_run_name(folder: Path) -> str:
    """Return the name under which agents sign their updates: the directory's name when the run began."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        return str(json.loads((home_folder(folder, 0) / "founding.json").read_bytes())["run"])
    if (folder / AGENTS).exists():  # the agents' state is on devices
        with suppress(OSError, ValueError, KeyError, TypeError), (folder / ENTRIES).open("rb") as spool:
            for entry in map(json.loads, spool):
                if "runs" in entry:
                    return str(entry["runs"][PARENT]["mlflow.runName"])
    return folder.name


@dataclass(frozen=True)
class Launch:
    """One start of a run. `recipe_file` is the recipe for the ServerApp, inside the run directory."""

    recipe_file: Path
    previous_result: tuple[int, int] | None

    def read_result(self) -> dict[str, Any]:
        """Return the result of this start, or an empty dict if it has written none."""
        path = self.recipe_file.with_name(RESULT)
        return {} if _stat_file(path) in (None, self.previous_result) else dict(json.loads(path.read_bytes()))


@contextmanager
def open_launch(recipe: Recipe, folder: Path) -> Iterator[Launch]:
    """Create or check the run directory, and yield one start of the run, with changed settings in a temporary recipe.

    If the block raises LaunchError before anything was tracked, as for a rejected resume, the previous `resources.json`
    is restored.
    """
    recipe_file = prepare_folder(recipe, folder)
    pending = folder / f".recipe-{secrets.token_hex(4)}.json"
    if _read_stored_recipe(recipe, folder).digest != recipe.digest:
        write_atomically(pending, recipe.to_json().encode())
        recipe_file = pending
    resources_file = folder / RESOURCES_FILE
    resources = resources_file.read_bytes() if resources_file.exists() else None
    spool = _stat_file(folder / ENTRIES)
    try:
        yield Launch(recipe_file, _stat_file(folder / RESULT))
    except LaunchError:
        if resources is not None and _stat_file(folder / ENTRIES) == spool:
            write_atomically(resources_file, resources)
        raise
    finally:
        pending.unlink(missing_ok=True)


def _read_stored_recipe(recipe: Recipe, folder: Path) -> Recipe:
    """Load the directory's recipe, or return `recipe` itself if its JSON is identical."""
    path = folder / RECIPE
    return recipe if path.read_bytes() == recipe.to_json().encode() else load_recipe(str(path))


def _stat_file(path: Path) -> tuple[int, int] | None:
    """Return a file's (modification time in ns, size), or None if it is missing."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_mtime_ns, status.st_size
