"""Execution of the planned runs, through Flower or in-process, each in its own resumable folder.

The experiment can be killed at any time, even with `kill -9`. The same command then skips completed runs and
resumes the others. FedAvg restarts, because its state was in the server.
"""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.config.recipe import RecipeError
from symphony_fl.experiment.paradigms import Planned
from symphony_fl.launch.local_superlink import LaunchError
from symphony_fl.launch.resources import share_machine
from symphony_fl.launch.run_directory import check_tracking
from symphony_fl.launch.runtime import FLOWER, Runner, runner
from symphony_fl.storage.folders import closed_run_folder, locked

Say = Callable[[str], None]
LOCK_SECONDS = 5.0  # a stopped process may still be exiting


@dataclass(frozen=True)
class Failure:
    """A run that did not complete, with its error."""

    planned: Planned
    error: str


def run_folder_of(folder: Path, planned: Planned) -> Path:
    """Return a run's folder, whose name includes the recipe's digest."""
    return folder / "runs" / f"{planned.paradigm}-s{planned.seed}-{planned.recipe.digest[:8]}"


def result_of(folder: Path, planned: Planned) -> dict[str, Any] | None:
    """Return a run's result if it completed with this recipe, or else None."""
    file = run_folder_of(folder, planned) / "result.json"
    if not file.is_file():
        return None
    result: dict[str, Any] = json.loads(file.read_text())
    done = result["status"] == "completed" and result["recipe_digest"] == planned.recipe.digest
    return result if done else None


def runs_at_once(planned: Sequence[Planned], cores: int) -> int:
    """Return how many runs fit on the cores, given one process with at least one thread per agent."""
    return max(1, cores // max(item.recipe.agents for item in planned))


def run_all(
    planned: Sequence[Planned], folder: Path, parallel: int, say: Say, runtime: str = FLOWER
) -> list[Failure]:
    """Execute the incomplete runs, `parallel` at a time, and return the failures, which do not stop the others.

    Raises
    ------
    RecipeError
        Another process is using the folder.
    """
    closed_run_folder(folder)
    busy = RecipeError(f"--folder {folder}: another process is using this directory")
    with locked(folder / "experiment.lock", LOCK_SECONDS, busy):
        todo = [item for item in planned if result_of(folder, item) is None]
        say(f"{len(planned)} runs, {len(planned) - len(todo)} already completed, {parallel} at a time")
        if not todo:
            return []
        check_tracking(todo[0].recipe)
        # The runtime exits first, which ends the remaining runs; the pool then waits for them.
        with (
            share_machine(min(parallel, len(todo))),
            ThreadPoolExecutor(parallel) as pool,
            runner(runtime) as run_it,
        ):
            try:
                return _run_and_report(run_it, pool, todo, folder, say)
            except BaseException:
                pool.shutdown(wait=False, cancel_futures=True)
                raise


def _run_and_report(
    run_it: Runner, pool: ThreadPoolExecutor, todo: Sequence[Planned], folder: Path, say: Say
) -> list[Failure]:
    """Execute the runs in the pool, report progress and the time left as each ends, and return the failures."""
    started = time.monotonic()
    failures: list[Failure] = []
    futures = {pool.submit(_run_one, run_it, item, folder, say): item for item in todo}
    for num_done, future in enumerate(as_completed(futures), start=1):
        item = futures[future]
        error = future.result()
        if error:
            failures.append(Failure(item, error))
        elapsed = time.monotonic() - started
        left = elapsed / num_done * (len(todo) - num_done) / 60
        state = f"failed: {error}" if error else "done"
        say(
            f"[{num_done}/{len(todo)}] {_describe_run(item)}: {state}; {elapsed / 60:.1f} min, about {left:.0f} to go"
        )
    return failures


def _run_one(run_it: Runner, planned: Planned, folder: Path, say: Say) -> str:
    """Start or resume one run, and return its error message or "". An earlier FedAvg run's folder is deleted first."""
    where = run_folder_of(folder, planned)
    if planned.recipe.strategy.name == "fedavg" and where.exists():
        shutil.rmtree(where)
    try:
        run_it(planned.recipe, where, lambda line: say(f"  {_describe_run(planned)}: {line}"))
    except LaunchError as error:
        return str(error)
    return ""


def _describe_run(planned: Planned) -> str:
    return f"{planned.paradigm}, seed {planned.seed}"
