"""`symphony demo`: agents that answer requests while they learn, and the console in a browser."""

from __future__ import annotations

import re
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import check_folder
from symphony_fl.cli.gateway import Port
from symphony_fl.environment import require_gateway_extra

if TYPE_CHECKING:
    from symphony_fl.config.options import Recipe

RECIPE = "society"
MODEL_RECIPE = "demo"
LOOK = 0.2  # seconds between checks for the agents' first evaluation


def demo(
    run_dir: Annotated[
        str | None,
        typer.Option(
            "--run-dir",
            metavar="DIR",
            help="Run directory to create or resume (default: ~/.symphony-fl/demo, or demo-MODEL).",
            callback=check_folder,
        ),
    ] = None,
    port: Port = 8470,
    model: Annotated[
        str,
        typer.Option(
            "--model", metavar="NAME", help="Hub name or folder of a pretrained model (default: the toy)."
        ),
    ] = "",
) -> int:
    """Train a few agents and serve the web console while they learn."""
    require_gateway_extra()
    from symphony_fl.gateways.listening import listen
    from symphony_fl.serving.run_folder import ENDED
    from symphony_fl.storage.folders import symphony_folder

    name = "-".join(["demo", *re.findall(r"[A-Za-z0-9]+", model)])[:100]
    folder = symphony_folder() / name if run_dir is None else Path(run_dir).expanduser().resolve()
    with (
        listen("127.0.0.1", port, None, None) as listening,
        _train_in_background(folder, _load_recipe(folder, model), over=(folder / ENDED).is_file()),
    ):
        from symphony_fl.gateways.server import serve

        serve(folder, listening, "", "", None, None)
    return 0


@contextmanager
def _train_in_background(folder: Path, recipe: Recipe, *, over: bool) -> Iterator[None]:
    """Run the recipe in `folder` until the block ends; enter once the agents have been evaluated and can answer.

    With `over`, the run has already ended and nothing is started.
    """
    if over:
        yield
        return
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.launch.display import display
    from symphony_fl.launch.local_superlink import LaunchError
    from symphony_fl.launch.runtime import InProcess

    recipe = check_recipe(recipe)
    runtime = InProcess()
    stopping = threading.Event()
    shown = display()

    def learn() -> None:
        """Run the recipe, and print a LaunchError to stderr unless the demo is stopping."""
        try:
            runtime.run(recipe, folder, shown.line, steps=shown.step)
        except LaunchError as error:
            if not stopping.is_set():
                print(f"symphony: the agents have stopped learning: {error}", file=sys.stderr, flush=True)

    run = threading.Thread(target=learn, name="learn", daemon=True)  # its processes end with this one
    try:
        with shown:
            run.start()
            import_module("symphony_fl.gateways.server")  # takes seconds, as the agents' start does
            while run.is_alive() and not _is_evaluated(folder):
                time.sleep(LOOK)
        yield
    finally:
        stopping.set()
        runtime.stop()


def _load_recipe(folder: Path, model: str) -> Recipe:
    """Return the recipe of the run in `folder`, or else the demo's for `model` (empty: the toy model).

    Raises BadParameter if the existing run has another model.
    """
    from symphony_fl.config.recipe import load_recipe

    if model and Path(model).expanduser().is_dir():
        model = str(Path(model).expanduser().resolve())
    if not (folder / "recipe.json").is_file():
        return load_recipe(MODEL_RECIPE, [f"model.name={model}"]) if model else load_recipe(RECIPE)
    recipe = load_recipe(str(folder / "recipe.json"))
    if model not in ("", recipe.model.name):
        raise typer.BadParameter(
            f"{folder} holds a run of {recipe.model.name}; choose another --run-dir", param_hint="--model"
        )
    return recipe


def _is_evaluated(folder: Path) -> bool:
    """Return whether the run in `folder` has an evaluation of all its agents yet."""
    from symphony_fl.serving.measured import measured
    from symphony_fl.storage.folders import FolderError

    try:
        measured(folder)
    except FolderError:
        return False
    return True
