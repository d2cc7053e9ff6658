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
from symphony_fl.launch.prctl import die_with_parent
from symphony_fl.launch.prebuild import built_meanwhile
from symphony_fl.launch.progress import Progress, Step, Steps, no_steps, pass_on
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.launch.reachability import watch_network
from symphony_fl.launch.resources import allocate_resources
from symphony_fl.launch.run_directory import Launch, open_launch
from symphony_fl.launch.run_directory import prepare_folder as prepare_folder
from symphony_fl.launch.staging import staged
from symphony_fl.learning.model.model_check import chosen_device
from symphony_fl.storage.folders import (
    private_opener,
    safe_name,
    symphony_folder,
)

LOG = "flower.log"  # in the run's folder
RETRY_SECONDS = 2.0  # between two attempts at a SuperLink that is away
BOX = ("╭", "│", "╰")  # in which flwr tells an error of its own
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
    """One run of a checked recipe in `folder`, new or to be resumed; its result as the ServerApp wrote it.

    `app` is the checkout or installation to bundle. A simulation is retried once if Ray times out while starting,
    which happens on busy machines.

    Raises
    ------
    LaunchError
        Flower did not finish the run as completed.
    RecipeError
        The folder holds a run of another recipe, or devices cannot do what this one asks for.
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
                status, why = _run_once(link, recipe, launch, progress, app, steps)
        else:
            with built_meanwhile(recipe, link.environment, progress):
                status, why = _run_once(link, recipe, launch, progress, app, steps)
                if RAY_LATE in why:
                    progress(f"{why[:200]}; retrying the run")
                    status, why = _run_once(link, recipe, launch, progress, app, steps)
        result = launch.read_result()
        if status != COMPLETED or not result:
            raise LaunchError(f"run ended as {status}; {why}; log: {folder / LOG}")
    return result


def _run_once(
    link: SuperLink, recipe: Recipe, launch: Launch, progress: Progress, app: Path, steps: Steps
) -> tuple[str, str]:
    """Start the run, and return Flower's final status and the cause of a failure."""
    recipe_file = launch.recipe_file
    log = recipe_file.with_name(LOG)
    before = log.stat().st_size if log.exists() else 0
    steps(Step("app"))
    if link.connection is None:
        run_id = _simulate(link, recipe, recipe_file, app, log, progress, steps)
        if launch.read_result().get("status") == "completed":  # saves starting `flwr list`
            return COMPLETED, ""
        link.check()
        return _ended(*_status(link, run_id), log, before)
    run_id = _start(link, recipe_file, app)
    steps(Step("serverapp"))
    lines = _follow(link, run_id, log, progress, steps, 0)
    status, details = _status(link, run_id)
    while not status.startswith("finished"):  # a network's SuperLink may be away
        time.sleep(RETRY_SECONDS)
        lines = _follow(link, run_id, log, progress, steps, lines)
        status, details = _status(link, run_id)
    return _ended(status, details, log, before)


def _ended(status: str, details: str, log: Path, before: int) -> tuple[str, str]:
    if status == COMPLETED:
        return status, ""
    return status, details if details.startswith(ENDED) else last_error(log, before)


def new_run_folder(recipe: Recipe) -> Path:
    """A fresh folder under the Symphony folder, named for people."""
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
    """Start a run on a private SuperLink and follow it to its end; returns its number.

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
        with _flwr_says(link, ["flwr", "run", str(copy), *_configured(recipe_file), *options]) as lines:
            try:
                run_id = started(lines)
            except LaunchError:
                link.check()
                raise
            steps(Step("simulation"))
            _keep(lines, log, progress, steps, 0)
    return run_id


def started(lines: Iterable[str]) -> int:
    """The number of the run that `flwr run` says it has started; what follows is the run's log.

    Raises
    ------
    LaunchError
        It has not started one; the message says why.
    """
    said = []
    for line in lines:
        found = STARTED.search(line)
        if found is not None:
            return int(found.group(1))
        said.append(line.strip("╭╮│╰╯─ \n"))
    raise LaunchError(f"flwr run failed: {' '.join(part for part in said if part not in ('', 'Error'))}")


def _start(link: SuperLink, recipe_file: Path, app: Path) -> int:
    """Start a run on a network; returns its number."""
    with staged(app) as copy:
        command = ["flwr", "run", str(copy), *_named(link), *_configured(recipe_file), "--format", "json"]
        done = _flwr(link, command)
    answer = _json_in(done.stdout)
    if not answer.get("success"):
        raise LaunchError(
            f"flwr run failed: {answer.get('error-message') or done.stderr.strip() or done.stdout.strip()}"
        )
    return int(answer["run-id"])


def _configured(recipe_file: Path) -> list[str]:
    """The options by which the ServerApp finds the recipe, and the run's folder, in which it lies."""
    run_config = {"recipe": str(recipe_file), "overrides": "", "run-dir": str(recipe_file.parent)}
    # TOML's basic strings are JSON's.
    return ["--run-config", " ".join(f"{key}={json.dumps(value)}" for key, value in run_config.items())]


def simulation_of(recipe: Recipe, at_once: int = 0, threads: int = 1) -> str:
    """Flower's options of a simulation: its SuperNodes, and what each agent at work takes of the machine."""
    on_cluster = bool(read_cluster_address())
    words = [
        f"num-supernodes={-(-recipe.places // recipe.agents_per_node)}",
        f"client-resources-num-cpus={threads if on_cluster else 1}",
    ]
    on_gpu = chosen_device(recipe.model.device).startswith("cuda")
    workers = recipe.limits.at_once or (0 if on_gpu else at_once)
    if workers and not on_cluster:
        words.append(f"init-args-num-cpus={workers}")
    if on_gpu:
        words.append(f"client-resources-num-gpus={recipe.limits.gpu_share}")
    return " ".join(words)


def _follow(link: SuperLink, run_id: int, log: Path, progress: Progress, steps: Steps, seen: int) -> int:
    """Follow a run's log until the run ends or the SuperLink is away; returns how many lines there have been."""
    with _flwr_says(link, ["flwr", "log", str(run_id), *_named(link)]) as lines:
        return _keep(lines, log, progress, steps, seen)


def _keep(lines: Iterable[str], log: Path, progress: Progress, steps: Steps, seen: int) -> int:
    """Write a run's log into a file as it comes; what is meant for people goes to `progress` and `steps`.

    Flower tells a log from its beginning: the first `seen` lines were here before. Returns how many have been now.
    """
    count = 0
    with open(log, "a", encoding="utf-8", opener=private_opener) as file:
        for line in lines:
            if line.startswith(BOX) or "Connection attempt failed" in line:  # what `flwr` says about itself
                continue
            count += 1
            if count <= seen:
                continue
            file.write(line)
            file.flush()
            pass_on(line, progress, steps)
    return max(seen, count)


@contextmanager
def _flwr_says(link: SuperLink, command: list[str]) -> Iterator[Iterable[str]]:
    """The lines of a `flwr` that runs meanwhile, and no longer: a silent one would not notice that it is not read."""
    with subprocess.Popen(
        command,
        env=link.environment,
        cwd=APP_FOLDER,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        preexec_fn=die_with_parent(signal.SIGKILL),
    ) as stream:
        assert stream.stdout is not None
        try:
            yield stream.stdout
        finally:
            stream.terminate()


def _status(link: SuperLink, run_id: int) -> tuple[str, str]:
    """Flower's final word, and its details: the exit status of `flwr run --stream` is 0 even for a failed run."""
    deadline = time.monotonic() + STOP_SECONDS
    while True:
        listed = _json_in(
            _flwr(link, ["flwr", "list", *_named(link), "--run-id", str(run_id), "--format", "json"]).stdout
        )
        runs = listed.get("runs") or [{}]
        status = str(runs[0].get("status", "unknown"))
        if status.startswith("finished") or time.monotonic() > deadline:
            return status, str(runs[0].get("status-details", ""))
        time.sleep(0.5)


def _named(link: SuperLink) -> list[str]:
    return [] if link.connection is None else [link.connection]


def _flwr(link: SuperLink, command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        env=link.environment,
        cwd=APP_FOLDER,
        capture_output=True,
        text=True,
        check=False,
        timeout=300,
        preexec_fn=die_with_parent(signal.SIGKILL),
    )


def _json_in(text: str) -> dict[str, Any]:
    """flwr prints notices before its JSON."""
    start = text.find("{")
    try:
        values: dict[str, Any] = json.loads(text[start:]) if start >= 0 else {}
    except json.JSONDecodeError:
        return {}
    return values


def last_error(log: Path, before: int = 0) -> str:
    """Why the run of a log failed, for people; its first `before` bytes are of an earlier run."""
    with log.open("rb") as file:
        file.seek(before)
        return cause(file.read().decode(errors="replace"))
