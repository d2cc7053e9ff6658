"""Commands that start and stop runs: `run`, `resume`, `stop`, `compare`, `frontier` and `experiment`."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from symphony_fl.cli.arguments import (
    EXPERIMENT,
    InProcess,
    OnNetwork,
    PageFile,
    ResultFile,
    Settings,
    StoreExperiment,
    StoreUri,
    check_folder,
    check_writable,
    complete_recipe,
    complete_word,
    distinct,
    write_result,
)

if TYPE_CHECKING:
    from symphony_fl.config.options import Recipe

DEFAULT_SEEDS = (0, 1, 2)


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
            f"--run-dir {folder}: already contains a run; continue it with: symphony resume {folder}"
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


def compare(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[RECIPE|key=value]...",
            help="Recipes, and overrides that apply to all of them.",
            show_default=False,
            autocompletion=complete_word,
        ),
    ] = None,
    seeds: Annotated[
        list[int] | None,
        typer.Option(
            "--seeds",
            metavar="SEED...",
            help="Seeds (default: 0, or all with --from-mlflow).",
            callback=distinct,
        ),
    ] = None,
    in_process: InProcess = False,
    json_file: ResultFile = None,
    from_mlflow: Annotated[
        bool, typer.Option("--from-mlflow", help="Compare tracked runs instead of starting new ones.")
    ] = False,
    uri: StoreUri = None,
    experiment: StoreExperiment = EXPERIMENT,
    out: PageFile = None,
) -> int:
    """Run several recipes and seeds in sequence and compare the results."""
    from symphony_fl.config.recipe import RecipeError, check_common

    names = [word for word in words or () if "=" not in word]
    settings = [word for word in words or () if "=" in word]
    if out and not from_mlflow:
        raise RecipeError(f"--out {out}: needs --from-mlflow")
    if from_mlflow:
        from symphony_fl.cli.compare import Store, export

        return export(Store(uri, experiment), out, json_file, names, settings, seeds or ())
    if not names:
        raise RecipeError("compare: name at least one recipe")
    recipes = [
        _load_checked(name, [f"seed={seed}"], alone=True, in_process=in_process, common=settings)
        for seed in seeds or [0]
        for name in names
    ]
    check_common(recipes, settings)
    called = [recipe.name for recipe in recipes[: len(names)]]
    if len(set(called)) < len(called):  # they would share a line of the table
        raise RecipeError(f"compare: recipe names must be distinct, got {', '.join(called)}")
    from symphony_fl.cli.watched import run_each, runtime_of
    from symphony_fl.reports.tables import comparison_table, ways

    rows: list[dict[str, Any]] = []
    for _, row in run_each([(recipe.name, recipe) for recipe in recipes], runtime_of(in_process)):
        rows.append(row)
        write_result(json_file, {"runs": rows})  # save after each run, in case a later one fails
    print(comparison_table(rows) + f"\n\n  run {ways(rows)}")
    return 0 if all(row["status"] == "completed" for row in rows) else 1


def frontier(
    points: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[POINT]...",
            help='Recipes with overrides, such as "default exchange.selection.density=0.1" (default: a preset '
            "grid).",
            show_default=False,
        ),
    ] = None,
    seeds: Annotated[
        list[int], typer.Option("--seeds", metavar="SEED...", help="Seeds for each point.", callback=distinct)
    ] = list(DEFAULT_SEEDS),  # noqa: B006 typer copies it
    in_process: InProcess = False,
    json_file: Annotated[
        str | None,
        typer.Option(
            "--json",
            metavar="FILE",
            help="Results file, reused between calls (default: ~/.symphony-fl/frontier.json).",
        ),
    ] = None,
) -> int:
    """Measure accuracy against bytes, skipping points already in the results file.

    Points with Byzantine agents are also run with those agents silent, to measure the cost of the attack.
    """
    from symphony_fl.storage.folders import symphony_folder

    file = Path(json_file).expanduser() if json_file else symphony_folder() / "frontier.json"
    rows = _read_frontier_rows(file)
    for point in points or ():
        name, *overrides = point.split() or [""]
        _load_checked(name, [*overrides, f"seed={seeds[0]}"], alone=True, in_process=in_process)
    from symphony_fl.cli.watched import run_each, runtime_of
    from symphony_fl.experiment import frontier as grid  # loads matplotlib
    from symphony_fl.experiment.attacked import loss_table, losses, with_twins
    from symphony_fl.reports.tables import ways
    from symphony_fl.tracking.destination import resolve_destination
    from symphony_fl.tracking.mlflow_store import log_summary

    check_writable(str(file.with_suffix(".md")))
    wanted = grid.wanted(with_twins(points or grid.POINTS), seeds)
    for point, row in run_each(grid.still_to_run(wanted, rows), runtime_of(in_process)):
        rows = [*_read_frontier_rows(file), {"point": point} | row]  # another command may have added some
        write_result(str(file), {"runs": rows})
    done = grid.finished(wanted, rows)
    metrics = grid.figures(done, wanted[0][0])
    table = f"{grid.frontier_table(metrics)}\n\nRun {ways(done)}."
    lost = losses(done)
    if lost:
        table += f"\n\nAccuracy that honest agents lose to Byzantine agents:\n\n{loss_table(lost)}"
    print(table)
    file.with_suffix(".md").write_text(table + "\n")
    picture = grid.plot_frontier(metrics, file.with_suffix(".png"))
    uri, experiment_name = resolve_destination()
    log_summary(uri, "frontier", [picture, file.with_suffix(".md"), file], experiment_name)
    return 1 if grid.still_to_run(wanted, rows) else 0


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


def _read_frontier_rows(file: Path) -> list[dict[str, Any]]:
    """Return the rows that an earlier `symphony frontier` left in its results file; none without a file."""
    from symphony_fl.config.recipe import RecipeError

    if not file.exists():
        return []
    try:
        rows = json.loads(file.read_text())["runs"]
        if all("point" in row for row in rows):
            return list(rows)
    except (OSError, ValueError, KeyError, TypeError):
        pass
    raise RecipeError(
        f"--json {file}: exists but is not a `symphony frontier` results file; choose another path"
    )


def _run_one(
    recipe: Recipe, folder: Path, network: str | None, in_process: bool, json_file: str | None
) -> int:
    from symphony_fl.cli.watched import run_one, runtime_of
    from symphony_fl.reports.tables import summary_table

    result = run_one(recipe, folder, network, runtime_of(in_process))
    write_result(json_file, result)
    print(summary_table(result))
    return 0


def _check_place(network: str | None, in_process: bool) -> None:
    """Reject a network that is not running, or that is combined with --in-process."""
    if network is None:
        return
    from symphony_fl.cli.devices import network_folder
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.edge.network import check_runs

    if in_process:
        raise RecipeError("--in-process: cannot be combined with --network, whose agents run on devices")
    check_runs(network_folder(network))


def _add_benchmark_data(name: str, overrides: Sequence[str], data: str) -> list[str]:
    """Return `overrides` preceded by those that select the published `data`."""
    from symphony_fl.config.recipe import RecipeError, load_recipe
    from symphony_fl.learning.skills import SkillError
    from symphony_fl.storage.folders import symphony_folder
    from symphony_fl.training.benchmark_data import select_benchmark_data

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
    all compared recipes.
    """
    from symphony_fl.config.recipe import load_recipe

    return _validate_recipe(load_recipe(name, overrides, common=common), alone, in_process)


def _validate_recipe(recipe: Recipe, alone: bool, in_process: bool) -> Recipe:
    from symphony_fl.launch.feasible import check_simulated

    if alone:
        check_simulated(recipe, in_process)
    from symphony_fl.build.checks import check_recipe

    return check_recipe(recipe, local=alone)
