"""`symphony eval --alone`: what a device gained from a run, against training alone for the same steps.

The control is an ordinary in-process run of one agent. It lies in the device's state directory, with its own tracking
store, so nothing of it leaves the machine.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.local_data import localize_recipe
from symphony_fl.build.resources import release_models
from symphony_fl.cli import watched
from symphony_fl.config.allowed import REAL_CELLS, Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, escape_references
from symphony_fl.config.resources import read_resources
from symphony_fl.edge.bindings import read_bindings
from symphony_fl.edge.member import read_member
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.launch.runtime import IN_PROCESS
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.metrics.history import History
from symphony_fl.metrics.statistics import INTERVAL, estimate, paired_by_row
from symphony_fl.reports.pairing import format_difference
from symphony_fl.serving.device_run import DeviceRun
from symphony_fl.serving.evaluation import Answered
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.run_folder import is_completed
from symphony_fl.storage.best_adapter import locate_shared_adapter
from symphony_fl.storage.checkpoints import read_commit
from symphony_fl.storage.folders import CONTROL_RUNS, MEMBER, SQLITE, made
from symphony_fl.tracking.datasets import list_datasets
from symphony_fl.training.alternatives import derive_member
from symphony_fl.training.shared_task import name_model


def plan_control(run: FinishedRun) -> tuple[Recipe, Path]:
    """Return the recipe and the directory of a device's run alone. Raises RecipeError."""
    recipe = run.select_recipe(run.agents[0])
    home = run.agents[0].home.resolve()
    device = home.parents[1]
    if (run.folder / MEMBER).exists():
        index = read_member(run.folder).device.number
        rounds = len(History(run.folder / "history.jsonl").rounds("train"))  # a slow member skips some
    elif isinstance(run, DeviceRun) and not run.is_self_play:
        _check_inputs(recipe, device)
        state = read_commit(home)[1]
        indices = {did: int(agent) for agent, did in state["roster"].items()}
        index = indices.get(open_key_file(device / KEY_FILE).did, recipe.places)
        rounds = state["round"]
    else:
        raise RecipeError(
            "--alone: needs a run with peers, or a network's run with --device; for simulated agents, use: "
            "symphony compare DATA --model NAME"
        )
    if not rounds or len(recipe.tasks.skills) != 1:
        raise RecipeError("--alone: needs a run on one skill, in which this device has trained")
    parent = made(home / CONTROL_RUNS)
    settings = {
        "rounds": rounds,
        "tasks.evaluate_every": rounds,
        "tasks.patience": 0,
        "limits.minutes": 0,
        "tracking.uri": f"{SQLITE}{parent / 'mlflow.db'}",
        "tracking.agents": "false",
        "tracking.plots": "false",
    }
    settings |= _read_device_settings(recipe, device)
    overrides = [escape_references(f"{key}={value}") for key, value in settings.items()]
    control = derive_member(localize_recipe(recipe), index, overrides)
    digests = [control.digest, *(dataset.digest for dataset in list_datasets(control))]
    return control, parent / f"alone-{hashlib.sha256(' '.join(digests).encode()).hexdigest()[:8]}"


def train_control(control: Recipe, folder: Path) -> Policy:
    """Run or resume the control unless it has completed, and load its adapter. Raises LaunchError."""
    if not is_completed(folder):
        release_models()  # the run's process loads its own
        watched.run_one(check_recipe(control), folder, None, IN_PROCESS)
    run = FinishedRun(folder)
    return run.policy(run.agents[0])


def report_gain(together: Sequence[Answered], alone: Sequence[Answered], control: Recipe) -> dict[str, Any]:
    """Print and return the control's score and the paired gain over it. Rows without answers count by reward."""
    ours = _list_scores(together, control)
    theirs = _list_scores(alone, control)
    gain = paired_by_row({0: ours}, {0: theirs}) if len(ours) > 1 else estimate([ours[0] - theirs[0]])
    assert gain is not None
    steps = control.rounds * control.learner.steps
    noise = " with the same noise" if control.privacy.epsilon else ""
    print(f"together: {fmean(ours):.3f}; alone, after the same {steps} steps{noise}: {fmean(theirs):.3f}")
    print(f"gain from joining: {format_difference(gain)}; one seed, {INTERVAL} over {len(ours):,} rows")
    return {"score": fmean(theirs), "steps": steps, "gain": gain.mean, "gain_half_width": gain.half}


def _list_scores(rows: Sequence[Answered], recipe: Recipe) -> list[float]:
    return [row.score if recipe.has_answers else row.reward or 0.0 for row in rows]


def _check_inputs(recipe: Recipe, device: Path) -> None:
    """Raise RecipeError unless the owner still names the run's data and code. The recipe's paths are the server's."""
    accepted = {REAL_CELLS, f"adapter={recipe.adapter.start}"}  # at the run's handshake
    Allowed(frozenset([name_model(recipe)]), frozenset(accepted), read_bindings(device)).check(recipe)


def _read_device_settings(recipe: Recipe, device: Path) -> dict[str, object]:
    """Return the options for the owner's resources, and for the local copy of an earlier run's adapter."""
    resources = read_resources(device)
    settings: dict[str, object] = {}
    if resources.threads:
        settings["limits.threads"] = resources.threads
    if resources.memory:
        settings["limits.memory"] = f"{resources.memory // 10**6}MB"
    if resources.devices:
        settings["model.device"] = resources.devices[0]
    if earlier := recipe.adapter.earlier_run:
        start = locate_shared_adapter(device / "homes" / earlier, gossips=recipe.gossips)
        if not start.is_dir():
            raise RecipeError(f"--alone: the run continued {earlier!r}, of which this device has no adapter")
        settings["adapter.start"] = start
    return settings
