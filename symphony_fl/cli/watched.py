"""Runs with a progress display: a single one, or several in sequence (`runs.py`)."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from symphony_fl.build.checks import run_preflight
from symphony_fl.cli.members import network_folder
from symphony_fl.config.options import Recipe
from symphony_fl.launch.display import Display, display
from symphony_fl.launch.feasible import check_feasible
from symphony_fl.launch.flower import new_run_folder, run_recipe
from symphony_fl.launch.local_superlink import LaunchError
from symphony_fl.launch.progress import counted
from symphony_fl.launch.run_directory import check_tracking, prepare_folder
from symphony_fl.launch.runtime import FLOWER, IN_PROCESS, Runner, runner
from symphony_fl.storage.folders import quote_path


def runtime_of(in_process: bool) -> str:
    """Return the runtime that --in-process selects."""
    return IN_PROCESS if in_process else FLOWER


def run_one(recipe: Recipe, folder: Path, network: str | None, runtime: str) -> dict[str, Any]:
    """Run a recipe in `folder`, after the pre-run checks and with a progress display, and return its result.

    It runs on the devices of the `network` directory, or else on this machine under `runtime`. On Ctrl-C, the command
    that resumes it is printed.
    """
    check_tracking(recipe, folder)
    if network is None:
        check_feasible(recipe, runtime == IN_PROCESS)
    else:
        from symphony_fl.edge.stop_order import reserve_network

        reserve_network(network_folder(network), folder, recipe.autonomous)
    run_preflight(recipe, print, local=network is None, resuming=(folder / "recipe.json").exists())
    prepare_folder(recipe, folder)  # fails before anything starts if it cannot be created
    target = "Flower" if runtime == FLOWER else "agents in-process"
    length = "open-ended" if recipe.open_ended else counted(recipe.rounds, "round")
    size = f"{counted(recipe.agents, 'agent')}, {length}"
    print(f"recipe {recipe.name}, seed {recipe.seed}: {size}; starting {target} ...")
    print(f"folder {folder}", flush=True)
    try:
        with display() as shown:
            if network is not None:
                return _run_on_network(network, recipe, folder, shown)
            with runner(runtime, shown.step) as run_it:
                return run_it(recipe, folder, shown.line, steps=shown.step)
    except KeyboardInterrupt:
        if hint := describe_resume(recipe, folder, network, runtime):
            print(hint, file=sys.stderr)
        raise


def describe_resume(recipe: Recipe, folder: Path, network: str | None, runtime: str) -> str:
    """Return the commands that continue an interrupted run in its mode; empty if it cannot be continued."""
    path = quote_path(folder)
    resume = f"symphony resume {path}" + " --in-process" * (runtime == IN_PROCESS)
    if network is not None:
        resume += f" --network {quote_path(os.path.expanduser(network))}"
    if recipe.autonomous:
        return (
            "symphony: the devices continue training, with or without the server\n"
            f"  progress:              symphony status --run {path}\n"
            f"  end the run:           symphony stop {path}\n"
            f"  after a server outage: {resume}"
        )
    is_lost = recipe.strategy.name == "fedavg"  # its state ends with its server
    return "" if is_lost else f"symphony: continue this run with: {resume}"


def _run_on_network(network: str, recipe: Recipe, folder: Path, shown: Display) -> dict[str, Any]:
    """Run a recipe on the devices of a network."""
    from symphony_fl.edge.network import network_superlink

    with network_superlink(network_folder(network)) as link:
        return run_recipe(link, recipe, folder, shown.line, steps=shown.step)


def run_each(
    todo: Sequence[tuple[str, Recipe]], runtime: str, locate: Callable[[Recipe], Path] = new_run_folder
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Check all (name, recipe) pairs, run them in sequence, and yield each name with its result.

    A failed run yields a result with the status "failed". Without recipes, Flower is not started. `locate` returns
    a recipe's run directory, in which an earlier run resumes.
    """
    if not todo:
        return
    report = cache(print)  # recipes that share their data report the same lines
    for recipe in {(one.tracking.uri, one.tracking.experiment): one for _, one in todo}.values():
        check_tracking(recipe)
    for _, recipe in todo:
        check_feasible(recipe, runtime == IN_PROCESS)
        run_preflight(recipe, report, local=True, resuming=False)
    with display() as shown, runner(runtime, shown.step) as run_it:
        for index, (name, recipe) in enumerate(todo, start=1):
            shown.heading(f"[{index}/{len(todo)}] {name}, seed {recipe.seed}")
            yield name, _run_or_report(run_it, recipe, locate(recipe), runtime, shown)


def _run_or_report(
    run_it: Runner, recipe: Recipe, folder: Path, runtime: str, shown: Display
) -> dict[str, Any]:
    """Run a recipe in `folder` and return its result; on LaunchError, print it and return a "failed" result.

    So one failed run does not end the comparison.
    """
    try:
        return run_it(recipe, folder, shown.line, steps=shown.step)
    except LaunchError as error:
        print(f"symphony: {error}", file=sys.stderr)
        failed = {"recipe": recipe.name, "seed": recipe.seed, "status": "failed", "error": str(error)}
        return failed | {"recipe_digest": recipe.digest, "folder": str(folder), "runtime": runtime}
