"""Run recipes through real `flwr run`, on a SuperLink of our own (`local_superlink.py`) or on a network's."""

from __future__ import annotations

import json
import re
import secrets
import signal
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from symphony_fl.build.placement import count_workers_per_accelerator
from symphony_fl.config.options import Recipe
from symphony_fl.config.plugins import FILE
from symphony_fl.config.recipe import RecipeError
from symphony_fl.environment import APP_FOLDER
from symphony_fl.launch.failure_causes import ENDED, RAY_LATE, cause
from symphony_fl.launch.local_superlink import (
    STOP_SECONDS,
    LaunchError,
    SuperLink,
)
from symphony_fl.launch.prebuild import built_meanwhile, download_models
from symphony_fl.launch.processes import bind_to_parent
from symphony_fl.launch.progress import Progress, Step, Steps, no_steps, pass_on
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.launch.reachability import watch_network
from symphony_fl.launch.resources import allocate_resources, uses_cluster_accelerators
from symphony_fl.launch.run_directory import Launch, open_launch
from symphony_fl.launch.staging import staged
from symphony_fl.storage.folders import (
    private_opener,
    safe_name,
    symphony_folder,
)

LOG = "flower.log"  # in the run's folder
RETRY_SECONDS = 2.0  # between attempts to reach an unavailable SuperLink
BOX = ("╭", "│", "╰")  # the frame around flwr's own errors
STARTED = re.compile(r"Successfully started run (\d+)")
COMPLETED = "finished:completed"


def run_recipe(
    link: SuperLink,
    recipe: Recipe,
    folder: Path,
    progress: Progress,
    app: Path = APP_FOLDER,
    steps: Steps = no_steps,
) -> dict[str, Any]:
    """Start or resume a checked recipe in `folder`, and return the result that the ServerApp wrote.

    `app` is the checkout or installation to bundle. A simulation is retried once if Ray times out while starting,
    which happens on busy machines.

    Raises
    ------
    LaunchError
        Flower did not finish the run as completed.
    RecipeError
        The folder holds a run of another recipe, or devices do not support this one.
    """
    if link.connection is not None and recipe.agents_per_node > 1:
        raise RecipeError(f"agents_per_node = {recipe.agents_per_node}: must be 1 on a network of devices")
    if link.connection is not None and any(entry.startswith(FILE) for entry in recipe.plugins):
        raise RecipeError(
            "plugins: must be [] with --network, because devices do not load code named in a recipe; "
            "install the plug-in on each device"
        )
    with open_launch(recipe, folder) as launch:
        if link.connection is not None:
            with watch_network(folder, 0 if recipe.open_ended else recipe.rounds, steps):
                status, reason = _run_once(link, recipe, launch, progress, app, steps)
        else:
            for cohort in recipe.list_cohorts():
                download_models(cohort, progress)
            with built_meanwhile(recipe, link.environment, progress):
                status, reason = _run_once(link, recipe, launch, progress, app, steps)
                if RAY_LATE in reason:
                    progress(f"{reason[:200]}; retrying the run")
                    status, reason = _run_once(link, recipe, launch, progress, app, steps)
        result = launch.read_result()
        if status != COMPLETED or not result:
            raise LaunchError(f"run ended as {status}; {reason}; log: {folder / LOG}")
    return result


def _run_once(
    link: SuperLink, recipe: Recipe, launch: Launch, progress: Progress, app: Path, steps: Steps
) -> tuple[str, str]:
    """Start the run and follow its log to the end. Return Flower's final status and the cause of a failure, or "".

    On a network, it keeps reconnecting while the SuperLink is unreachable.
    """
    recipe_file = launch.recipe_file
    log = recipe_file.with_name(LOG)
    before = log.stat().st_size if log.exists() else 0
    steps(Step("app"))
    if link.connection is None:
        run_id = _simulate(link, recipe, recipe_file, app, log, progress, steps)
        if launch.read_result().get("status") == "completed":  # saves starting `flwr list`
            return COMPLETED, ""
        link.check()
        return _explain_status(*_fetch_status(link, run_id), log, before)
    run_id = _start(link, recipe_file, app)
    steps(Step("serverapp"))
    lines = _follow(link, run_id, log, progress, steps, 0)
    status, details = _fetch_status(link, run_id)
    while not status.startswith("finished"):  # a network's SuperLink may be unreachable
        time.sleep(RETRY_SECONDS)
        lines = _follow(link, run_id, log, progress, steps, lines)
        status, details = _fetch_status(link, run_id)
    return _explain_status(status, details, log, before)


def _explain_status(status: str, details: str, log: Path, before: int) -> tuple[str, str]:
    """Return (status, cause of failure): "", the executor's report of a dead process, or else the log's last error.

    The log's first `before` bytes belong to an earlier start.
    """
    if status == COMPLETED:
        return status, ""
    if details.startswith("No heartbeat"):
        return status, (
            f"{last_error(log, before)}; Flower lost the run's heartbeat, as when the machine sleeps; "
            "`symphony resume` continues it"
        )
    return status, details if details.startswith(ENDED) else last_error(log, before)


def new_run_folder(recipe: Recipe) -> Path:
    """Return the path for a new run, named by recipe, seed and time, under the Symphony folder. It is not created."""
    stamp = time.strftime("%Y%m%d-%H%M%S")
    return (
        symphony_folder() / "runs" / f"{safe_name(recipe.name)}-s{recipe.seed}-{stamp}-{secrets.token_hex(2)}"
    )


def _simulate(
    link: SuperLink,
    recipe: Recipe,
    recipe_file: Path,
    app: Path,
    log: Path,
    progress: Progress,
    steps: Steps,
) -> int:
    """Start a run on a private SuperLink, follow it to its end, and return its id.

    One `flwr` does both: each takes two seconds of CPU to load.
    """
    resources = allocate_resources(recipe, recipe_file.parent, progress, in_process=False)
    if address := read_cluster_address():
        progress(
            f"using the Ray cluster at {address}; its CPUs, not limits.at_once, bound the concurrent agents"
        )
    with staged(app) as copy:
        options = [
            "--federation-config",
            simulation_of(recipe, resources.at_once, resources.threads),
            "--stream",
        ]
        with _stream_flwr(
            link, ["flwr", "run", str(copy), *_build_run_config(recipe_file), *options]
        ) as lines:
            try:
                run_id = started(lines)
            except LaunchError:
                link.check()
                raise
            steps(Step("simulation"))
            _write_log(lines, log, progress, steps, 0)
    return run_id


def started(lines: Iterable[str]) -> int:
    """Return the run id that `flwr run` prints. The remaining lines are the run's log.

    Raises
    ------
    LaunchError
        No run was started; the message says why.
    """
    output = []
    for line in lines:
        match = STARTED.search(line)
        if match is not None:
            return int(match.group(1))
        output.append(line.strip("╭╮│╰╯─ \n"))
    raise LaunchError(f"flwr run failed: {' '.join(part for part in output if part not in ('', 'Error'))}")


def _start(link: SuperLink, recipe_file: Path, app: Path) -> int:
    """Submit a copy of the app to a network with `flwr run`, and return the run's id. Raises LaunchError."""
    with staged(app) as copy:
        command = [
            "flwr",
            "run",
            str(copy),
            *_get_connection_args(link),
            *_build_run_config(recipe_file),
            "--format",
            "json",
        ]
        process = _run_flwr(link, command)
    answer = _parse_json_output(process.stdout)
    if not answer.get("success"):
        raise LaunchError(
            f"flwr run failed: {answer.get('error-message') or process.stderr.strip() or process.stdout.strip()}"
        )
    return int(answer["run-id"])


def _build_run_config(recipe_file: Path) -> list[str]:
    """Return the options that give the ServerApp the recipe and the run directory that contains it."""
    run_config = {
        "recipe": str(recipe_file),
        "overrides": "",
        "run-dir": str(recipe_file.parent),
        "progress-events": True,
    }
    # TOML's basic strings are JSON's.
    return ["--run-config", " ".join(f"{key}={json.dumps(value)}" for key, value in run_config.items())]


def simulation_of(recipe: Recipe, at_once: int = 0, threads: int = 1) -> str:
    """Return the `--federation-config` value: the number of SuperNodes, and Ray's resources per active agent."""
    on_cluster = bool(read_cluster_address())
    words = [
        f"num-supernodes={-(-recipe.places // recipe.agents_per_node)}",
        f"client-resources-num-cpus={threads if on_cluster else 1}",
    ]
    if (workers := at_once or recipe.limits.at_once) and not on_cluster:
        words.append(f"init-args-num-cpus={workers}")
    if uses_cluster_accelerators(recipe):  # on this machine, workers take their devices from `resources.json`
        share = recipe.limits.gpu_share if count_workers_per_accelerator(recipe) else 1
        words.append(f"client-resources-num-gpus={share}")
    return " ".join(words)


def _follow(link: SuperLink, run_id: int, log: Path, progress: Progress, steps: Steps, seen: int) -> int:
    """Append a run's log to `log`, skipping `seen` lines, until it ends or the SuperLink is unreachable.

    Return the line count so far.
    """
    with _stream_flwr(link, ["flwr", "log", str(run_id), *_get_connection_args(link)]) as lines:
        return _write_log(lines, log, progress, steps, seen)


def _write_log(lines: Iterable[str], log: Path, progress: Progress, steps: Steps, seen: int) -> int:
    """Append a run's log to a file as it arrives, and pass user-facing lines to `progress` and `steps`.

    Flower replays a log from its beginning, so the first `seen` lines are skipped. Return the line count so
    far.
    """
    count = 0
    with open(log, "a", encoding="utf-8", opener=private_opener) as file:
        for line in lines:
            if line.startswith(BOX) or "Connection attempt failed" in line:  # flwr's own messages
                continue
            count += 1
            if count <= seen:
                continue
            file.write(line)
            file.flush()
            pass_on(line, progress, steps)
    return max(seen, count)


@contextmanager
def _stream_flwr(link: SuperLink, command: list[str]) -> Iterator[Iterable[str]]:
    """Yield a `flwr` command's output lines, then terminate it: a silent one would not notice the closed pipe."""
    with subprocess.Popen(
        **bind_to_parent(command, signal.SIGKILL),
        env=link.environment,
        cwd=APP_FOLDER,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as stream:
        assert stream.stdout is not None
        try:
            yield stream.stdout
        finally:
            stream.terminate()


def _fetch_status(link: SuperLink, run_id: int) -> tuple[str, str]:
    """Poll `flwr list` for up to `STOP_SECONDS` until the run has finished, and return (status, details).

    The status is "unknown" without an answer. `flwr run --stream` exits with 0 even for a failed run.
    """
    deadline = time.monotonic() + STOP_SECONDS
    while True:
        listed = _parse_json_output(
            _run_flwr(
                link,
                ["flwr", "list", *_get_connection_args(link), "--run-id", str(run_id), "--format", "json"],
            ).stdout
        )
        runs = listed.get("runs") or [{}]
        status = str(runs[0].get("status", "unknown"))
        if status.startswith("finished") or time.monotonic() > deadline:
            return status, str(runs[0].get("status-details", ""))
        time.sleep(0.5)


def _get_connection_args(link: SuperLink) -> list[str]:
    """Return the `flwr` argument that names the SuperLink connection, or none for the default connection."""
    return [] if link.connection is None else [link.connection]


def _run_flwr(link: SuperLink, command: list[str]) -> subprocess.CompletedProcess[str]:
    """Run a `flwr` command with captured output and a timeout of 300 s, without checking its exit status."""
    return subprocess.run(
        **bind_to_parent(command, signal.SIGKILL),
        env=link.environment,
        cwd=APP_FOLDER,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
    )


def _parse_json_output(text: str) -> dict[str, Any]:
    """Parse flwr's JSON output, skipping the notices before it. Return an empty dict if there is no valid JSON."""
    start = text.find("{")
    try:
        values: dict[str, Any] = json.loads(text[start:]) if start >= 0 else {}
    except json.JSONDecodeError:
        return {}
    return values


def last_error(log: Path, before: int = 0) -> str:
    """Return the cause of the failure in a log, whose first `before` bytes belong to an earlier run."""
    with log.open("rb") as file:
        file.seek(before)
        return cause(file.read().decode(errors="replace"))
