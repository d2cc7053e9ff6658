"""The two runtimes: Flower's processes (`flower.py`), or one process with a pool of workers.

Both give the same adapters. The in-process runtime has neither SuperLink nor Ray, so their costs are not
measured. Its program is `strategies/in_process.py`, which is started here, never imported.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, Protocol

from symphony_fl.config.options import Recipe
from symphony_fl.environment import PINNED_FLOWER, PYTHON, build_child_environment
from symphony_fl.launch.flower import last_error, run_recipe
from symphony_fl.launch.local_superlink import LaunchError, private_superlink, stop
from symphony_fl.launch.prebuild import download_models
from symphony_fl.launch.progress import Progress, Step, Steps, no_steps, pass_on
from symphony_fl.launch.resources import allocate_resources
from symphony_fl.launch.run_directory import Launch, open_launch
from symphony_fl.launch.watchdog import LAUNCHER
from symphony_fl.learning.model.free_memory import count_cores
from symphony_fl.storage.folders import private_opener

FLOWER, IN_PROCESS = "flower", "in-process"
LOG = "run.log"


class Runner(Protocol):
    """A callable that starts or resumes a checked recipe and returns its result. Raises LaunchError,
    RecipeError.
    """

    def __call__(
        self, recipe: Recipe, folder: Path, progress: Progress, *, steps: Steps = ...
    ) -> dict[str, Any]: ...


@contextmanager
def runner(runtime: str, steps: Steps = no_steps) -> Iterator[Runner]:
    """Yield a runner for one or several concurrent runs. `steps` receives its start and stop.

    Runs are in-process if the installed Flower does not fit the guarded SuperLink.
    """
    if runtime != IN_PROCESS and not (installed := version("flwr")).startswith(PINNED_FLOWER):
        print(
            f"running in-process, which gives the same adapters: flwr {installed} is installed, "
            f"and the private SuperLink needs {PINNED_FLOWER}x",
            file=sys.stderr,
        )
        runtime = IN_PROCESS
    if runtime == IN_PROCESS:
        local = InProcess()
        try:
            yield local.run
        finally:
            local.stop()
        return
    steps(Step("superlink"))
    with private_superlink() as link:
        yield partial(run_recipe, link)
        steps(Step("stop"))


class InProcess:
    """A runner whose runs are child processes that end with this one."""

    def __init__(self) -> None:
        self._running: list[subprocess.Popen[str]] = []

    def run(
        self, recipe: Recipe, folder: Path, progress: Progress, *, steps: Steps = no_steps
    ) -> dict[str, Any]:
        """Start or resume a checked recipe in `folder`, and return the result that the server wrote.

        Raises
        ------
        LaunchError
            The run did not complete.
        RecipeError
            The folder holds a run of another recipe.
        """
        with open_launch(recipe, folder) as launch:
            allocate_resources(recipe, folder, progress, in_process=True)
            for cohort in recipe.list_cohorts():
                download_models(cohort, progress)
            return self._run_process(launch, folder, progress, steps)

    def _run_process(self, launch: Launch, folder: Path, progress: Progress, steps: Steps) -> dict[str, Any]:
        """Run the server process to its end while following its log, and return its result. Raises LaunchError."""
        log = folder / LOG
        before = log.stat().st_size if log.exists() else 0
        steps(Step("processes"))
        process = _start(folder, launch.recipe_file)
        self._running.append(process)
        try:
            _follow(process, log, progress, steps)
            status = process.wait()
        finally:
            stop(process)
            self._running.remove(process)
        result = launch.read_result()
        if status or not result:
            reason = last_error(log, before) if status else "it was stopped externally"
            raise LaunchError(f"run ended with status {status}; {reason}; log: {log}")
        return result

    def stop(self) -> None:
        """Stop the runs that other threads have started."""
        for process in list(self._running):
            stop(process)


def _start(folder: Path, recipe_file: Path) -> subprocess.Popen[str]:
    """Start `strategies.in_process` in its own session, with both output streams on one pipe."""
    return subprocess.Popen(
        [*PYTHON, "-m", "strategies.in_process", str(folder), str(recipe_file)],
        env=_build_environment(),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    )


def _follow(process: subprocess.Popen[str], log: Path, progress: Progress, steps: Steps) -> None:
    """Append the process's output to a file, and pass user-facing lines to `progress` and `steps`."""
    assert process.stdout is not None
    with open(log, "a", encoding="utf-8", opener=private_opener) as file, process.stdout:
        for line in process.stdout:
            file.write(line)
            file.flush()
            pass_on(line, progress, steps)


def cores() -> int:
    """Return the number of CPUs that this process may use."""
    return count_cores()


def _build_environment() -> dict[str, str]:
    """Return the run's environment, with one OpenMP thread and this process as the launcher to exit with."""
    return {
        **build_child_environment(),
        # OpenMP's threads do not survive a fork. Workers raise the count afterwards.
        "OMP_NUM_THREADS": "1",
        "TOKENIZERS_PARALLELISM": "false",
        "PYTHONUNBUFFERED": "1",
        LAUNCHER: str(os.getpid()),
    }
