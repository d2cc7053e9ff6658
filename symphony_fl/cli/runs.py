"""Commands that start and stop runs: `run`, `resume`, `stop` and `experiment`."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from symphony_fl.cli.arguments import (
    InProcess,
    OnNetwork,
    ResultFile,
    Settings,
    check_folder,
    complete_recipe,
    distinct,
    write_result,
)
from symphony_fl.storage.folders import MEMBER, quote_path

if TYPE_CHECKING:
    from symphony_fl.config.options import Recipe


def run(
    recipe: Annotated[
        str,
        typer.Argument(
            metavar="RECIPE",
            help="Recipe name (see `symphony recipes`) or YAML file.",
            autocompletion=complete_recipe,
        ),
    ],
    settings: Settings = None,
    network: OnNetwork = None,
    in_process: InProcess = False,
    run_dir: Annotated[
        str | None,
        typer.Option(
            "--run-dir",
            metavar="DIR",
            help="Run directory (default: a new one under ~/.symphony-fl/runs).",
            callback=check_folder,
        ),
    ] = None,
    json_file: ResultFile = None,
    data: Annotated[
        str | None,
        typer.Option(
            "--data",
            metavar="SOURCE",
            help="Published data for a benchmark recipe: hub name, folder or test file.",
        ),
    ] = None,
) -> int:
    """Run a recipe."""
    _check_place(network, in_process)
    if data is not None:
        settings = _add_benchmark_data(recipe, settings or (), data)
    checked = _load_checked(recipe, settings or (), alone=network is None, in_process=in_process)
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.launch.flower import new_run_folder

    folder = new_run_folder(checked) if run_dir is None else Path(run_dir).expanduser().resolve()
    if (folder / "recipe.json").exists():
        raise RecipeError(
            f"--run-dir {folder}: already contains a run; continue it with: symphony resume {quote_path(folder)}"
        )
    return _run_one(checked, folder, network, in_process, json_file)


def resume(
    run_folder: Annotated[str, typer.Argument(metavar="DIR", help="Run directory or name.")],
    settings: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[key=value]...",
            help="New values for rounds (the total), limits.* or tracking.plots.",
            show_default=False,
        ),
    ] = None,
    network: OnNetwork = None,
    in_process: InProcess = False,
    json_file: ResultFile = None,
) -> int:
    """Resume an interrupted run, or extend a finished one with rounds=N."""
    from symphony_fl.storage.folders import FolderError, named_run

    folder = named_run(run_folder)
    if not (folder / "recipe.json").is_file():
        raise FolderError(f"{folder}: is not a run directory (no recipe.json)")
    if (folder / MEMBER).exists():
        if settings or network is not None or in_process:
            raise typer.BadParameter(
                "a run with peers resumes unchanged; to train further, use train --peers --from"
            )
        from symphony_fl.cli.peers import follow_run

        return follow_run(folder, json_file)
    _check_place(network, in_process)
    from symphony_fl.launch.run_directory import load_resumed_recipe

    recipe = _validate_recipe(load_resumed_recipe(folder, settings or ()), network is None, in_process)
    return _run_one(recipe, folder, network, in_process, json_file)


def stop(
    run_folder: Annotated[str | None, typer.Argument(metavar="[DIR]", help="Run directory or name.")] = None,
    device: Annotated[
        str | None,
        typer.Option("--device", metavar="DIR", help="Device on this machine that receives the token."),
    ] = None,
    token: Annotated[
        str | None,
        typer.Option("--token", metavar="TOKEN", help="Stop token printed by `symphony stop DIR`."),
    ] = None,
) -> int:
    """End an autonomous run for good. Devices finish their round and export their adapters."""
    if (run_folder is None) == (token is None):
        raise typer.BadParameter("give either a run directory or --token")
    from symphony_fl.edge.stop_order import deliver_stop, issue_stop
    from symphony_fl.launch.reachability import find_server_problem, is_served
    from symphony_fl.storage.folders import named_run, symphony_folder

    if run_folder is not None:
        folder = named_run(run_folder)
        if (folder / MEMBER).exists():
            from symphony_fl.edge.member import read_member

            if (member := read_member(folder)).invitation:
                raise typer.BadParameter(
                    "only the founder can end this run; Ctrl-C in its terminal leaves it"
                )
            device = device or str(member.device.folder)
        token = issue_stop(folder)
        if device is None:
            if is_served(folder) and not find_server_problem(folder, time.time()):
                print(
                    "The server is sending the stop order. If it cannot reach the devices, run this on any of them:"
                )
            else:
                print(
                    "The server is down, so the order was not sent. Resume the run, or run this on any device:"
                )
            print(f"  symphony stop --device DIR --token {token}")
            return 0
    assert token is not None
    deliver_stop(Path(device or symphony_folder() / "device").expanduser(), token)
    print("The device accepted the stop order and forwards it to its peers.")
    return 0


def experiment(
    name: Annotated[
        Literal["paper"], typer.Argument(help="Experiment to run; paper is section 6 of the paper.")
    ],
    paradigms: Annotated[
        list[str] | None,
        typer.Option("--paradigms", metavar="RECIPE...", help="Training paradigms to run (default: all)."),
    ] = None,
    model: Annotated[
        str,
        typer.Option(
            "--model", metavar="RECIPE", help="Model recipe: tinyllama, mistral7b, phi2 or smollm2."
        ),
    ] = "tiny",
    seeds: Annotated[
        list[int] | None,
        typer.Option(
            "--seeds",
            metavar="SEED...",
            help="Seeds (default: 0 1 2, or 0 1 with --quick).",
            callback=distinct,
        ),
    ] = None,
    quick: Annotated[
        bool, typer.Option("--quick", help="Run a smoke test, too short to rank the paradigms.")
    ] = False,
    folder: Annotated[
        str | None,
        typer.Option(
            "--folder",
            metavar="DIR",
            help="Output directory (default: under ~/.symphony-fl).",
            callback=check_folder,
        ),
    ] = None,
    parallel: Annotated[
        int | None,
        typer.Option(
            "--parallel", min=1, metavar="N", help="Concurrent runs (default: based on the CPU count)."
        ),
    ] = None,
    in_process: InProcess = False,
    readme: Annotated[
        str | None,
        typer.Option(
            "--readme",
            metavar="FILE",
            help="Insert the main tables between this file's paper tables markers.",
        ),
    ] = None,
) -> int:
    """Run or resume the paper's experiments and write a report."""
    from symphony_fl.cli.experiment import Asked, paper
    from symphony_fl.cli.watched import runtime_of

    return paper(
        Asked(paradigms or (), model, seeds or (), quick, folder, parallel, readme, runtime_of(in_process))
    )


def _run_one(
    recipe: Recipe, folder: Path, network: str | None, in_process: bool, json_file: str | None
) -> int:
    """Run a checked recipe here or on a `network`; write its result to `json_file`, print a summary and return 0.

    `in_process` skips Flower's and Ray's processes in a local run.
    """
    from symphony_fl.cli.watched import run_one, runtime_of
    from symphony_fl.reports.tables import summary_table

    result = run_one(recipe, folder, network, runtime_of(in_process))
    write_result(json_file, result)
    print(summary_table(result))
    return 0


def _check_place(network: str | None, in_process: bool) -> None:
    """Reject a --network directory whose server is not running, or that is combined with --in-process."""
    if network is None:
        return
    from symphony_fl.cli.members import network_folder
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.edge.network import check_runs

    if in_process:
        raise RecipeError("--in-process: cannot be combined with --network, whose agents run on devices")
    check_runs(network_folder(network))


def _add_benchmark_data(name: str, overrides: Sequence[str], data: str) -> list[str]:
    """Return `overrides`, preceded by those that point the benchmark recipe `name` at `data`, a hub name or path.

    Local files are converted into a cache. Raises RecipeError if `data` is unusable, or `overrides` also set the data.
    """
    from symphony_fl.config.recipe import RecipeError, load_recipe
    from symphony_fl.learning.skills import SkillError
    from symphony_fl.sources.benchmarks import select_benchmark_data
    from symphony_fl.storage.folders import symphony_folder

    keys = {override.partition("=")[0] for override in overrides}
    if conflicts := keys & {"tasks.sources", "tasks.tests"}:
        raise RecipeError(f"--data sets {min(conflicts)}; pass only one of them")
    skills = load_recipe(name, overrides).tasks.skills
    try:
        added, notes = select_benchmark_data(skills, data, symphony_folder() / "benchmarks")
    except SkillError as error:
        raise RecipeError(f"--data: {error}") from None
    for note in notes:
        print(note, file=sys.stderr)
    return [*(override for override in added if override.partition("=")[0] not in keys), *overrides]


def _load_checked(
    name: str, overrides: Sequence[str], alone: bool, in_process: bool, common: Sequence[str] = ()
) -> Recipe:
    """Load and validate a recipe. Cheap checks run first, before heavy imports.

    `alone` means that it runs on this machine, not on a network's devices. `common` holds the overrides of
    all compared recipes. `in_process` means that it runs without Flower's and Ray's processes.
    """
    from symphony_fl.config.recipe import load_recipe

    return _validate_recipe(load_recipe(name, overrides, common=common), alone, in_process)


def _validate_recipe(recipe: Recipe, alone: bool, in_process: bool) -> Recipe:
    """Return the recipe after `check_recipe`, and after `check_simulated` if it runs on this machine `alone`.

    `in_process` means that it runs without Flower's and Ray's processes.
    """
    from symphony_fl.launch.feasible import check_simulated

    if alone:
        check_simulated(recipe, in_process)
    from symphony_fl.build.checks import check_recipe

    return check_recipe(recipe, local=alone)
