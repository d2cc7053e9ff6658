"""Commands that read the results of runs: `report`, `diff`, `dashboard`, `timing`, `replay`."""

from __future__ import annotations

import math
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import (
    PageFile,
    ResultFile,
    StoreExperiment,
    StoreUri,
    check_output,
    with_folder,
    write_outputs,
)
from symphony_fl.cli.gateway import RunFolder, run_of
from symphony_fl.storage.folders import EXPERIMENT

if TYPE_CHECKING:
    from symphony_fl.reports.run_page import Errors
    from symphony_fl.serving.finished_run import FinishedRun

CONFUSION_ROWS = 2000
WRONG_ROWS = 20


def report(
    run: RunFolder = None,
    agent: Annotated[
        int, typer.Option("--agent", min=0, metavar="N", help="Agent whose completions are shown.")
    ] = 0,
    samples: Annotated[
        int, typer.Option("--samples", min=1, max=50, metavar="N", help="Completions per skill.")
    ] = 3,
    out: Annotated[
        Path | None,
        typer.Option(
            "--out", metavar="FILE", help="Output file (default: report.html in the run directory)."
        ),
    ] = None,
) -> int:
    """Write an HTML report of metrics, plots and sample completions, and log it to MLflow."""
    folder = run_of(run)
    page = folder / "report.html" if out is None else out.expanduser()
    check_output(None if out is None else str(out), "--out")
    from symphony_fl.config.recipe import RecipeError, load_recipe
    from symphony_fl.reports.run_page import Shown, write_run_page
    from symphony_fl.tracking.tracker import ended_run

    recipe = load_recipe(str(folder / "recipe.json"))
    written: dict[str, list[Shown]] = {}
    errors = None
    if (folder / "agents").is_dir():
        from symphony_fl.serving.finished_run import FinishedRun  # loads torch
        from symphony_fl.serving.samples import sample

        finished = FinishedRun(folder)
        if agent >= len(finished.agents):
            raise RecipeError(f"--agent {agent}: must be 0 to {len(finished.agents) - 1}")
        errors = _find_errors(finished, agent)
        for skill, pairs in sample(finished, finished.agents[agent], samples).items():
            written[skill] = [
                Shown(
                    pair.task.prompt,
                    pair.task.answer,
                    *((completion.text, completion.reward) for completion in (pair.base, pair.agent)),
                )
                for pair in pairs
            ]
    else:
        print("the adapters are on the devices, so the report has no completions (--agent, --samples)")
    with write_outputs([page] if out else [], "--out"):
        write_run_page(folder, recipe, agent, written, with_folder(page), errors)
    if (folder / "tracking.json").is_file():
        with ended_run(recipe, folder) as tracker:
            tracker.artifact(page)
    print(page)
    return 0


def _find_errors(run: FinishedRun, agent: int) -> Errors | None:
    """Evaluate an agent on the run's first classification skill; return its confusion counts and some wrong rows.

    Returns None without such a skill or without counts.
    """
    from symphony_fl.cli.adapters import ProgressLines, print_note
    from symphony_fl.reports.run_page import Errors
    from symphony_fl.serving.evaluation import evaluate_adapter
    from symphony_fl.serving.scores import count_confusions

    skill = next((rows.name for rows in run.recipe.tasks.rows if rows.labels), None)
    if skill is None or not run.recipe.has_scores:
        return None
    rows = evaluate_adapter(
        run.policy(run.agents[agent]),
        run.select_recipe(run.agents[agent]),
        skill_name=skill,
        limit=CONFUSION_ROWS,
        report=print_note,
        progress=ProgressLines().update,
    )
    wrong = [(row.location, row.input, row.answer, row.completion) for row in rows if row.score < 1]
    confusions = count_confusions(rows)
    return Errors(confusions, wrong[:WRONG_ROWS]) if confusions else None


def diff(
    one: Annotated[str, typer.Argument(metavar="RUN", help="Directory or name of the first run.")],
    other: Annotated[str, typer.Argument(metavar="RUN", help="Directory or name of the second run.")],
) -> int:
    """Compare the settings, metrics and solved tasks of two runs."""
    from symphony_fl.reports.difference import difference, read_run

    for table in difference(read_run(one), read_run(other)):
        print(table.text() + (f"\n\n  {table.note}" if table.note else ""))
    return 0


def dashboard(
    settings: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[key=value]...",
            help="With --out, include only runs with these settings or tags.",
            show_default=False,
        ),
    ] = None,
    uri: StoreUri = None,
    experiment: StoreExperiment = EXPERIMENT,
    out: PageFile = None,
    host: Annotated[str, typer.Option("--host", help="Listen address.")] = "127.0.0.1",
    port: Annotated[int, typer.Option("--port", min=1, max=65535, help="Listen port.")] = 5000,
) -> int:
    """Serve the MLflow UI, or write a comparison of runs with --out."""
    from symphony_fl.cli.compare import Store, export, serve_page
    from symphony_fl.config.recipe import RecipeError

    if out:
        return export(Store(uri, experiment), out, None, (), settings or (), ())
    if settings:
        raise RecipeError(
            f"{settings[0]!r}: filtering by settings requires --out FILE; in the MLflow UI, use its search box"
        )
    return serve_page(Store(uri, experiment), host, port)


def _check_speeds(speeds: list[float] | None) -> list[float] | None:
    """Return the link speeds unchanged. Raises BadParameter unless all are positive and finite."""
    for speed in speeds or ():
        if not 0 < speed < math.inf:
            raise typer.BadParameter(f"{speed}: must be above 0 and finite")
    return speeds


def timing(
    folders: Annotated[list[str], typer.Argument(metavar="DIR...", help="Run directories.")],
    accuracy: Annotated[
        float,
        typer.Option("--accuracy", min=0, max=1, help="Target accuracy, averaged over agents and skills."),
    ] = 0.8,
    mbit: Annotated[
        list[float] | None,
        typer.Option(
            "--mbit",
            metavar="MBIT...",
            help="Link speeds in Mbit/s, such as 1 10 100 (default: the recipe's).",
            callback=_check_speeds,
        ),
    ] = None,
    json_file: ResultFile = None,
) -> int:
    """Compute the simulated time to a target accuracy for finished runs."""
    from symphony_fl.cli.timing import print_timing

    return print_timing(folders, accuracy, mbit or (), json_file)


def replay(
    run: Annotated[
        str,
        typer.Argument(
            metavar="RUN|all", help="Run directory or name, or all for every run that `symphony runs` knows."
        ),
    ],
    uri: Annotated[
        str | None,
        typer.Option(
            "--uri",
            metavar="URI",
            help="Send to another tracking store, which must not contain the run yet.",
        ),
    ] = None,
) -> int:
    """Send undelivered tracking data from run directories to the tracking store."""
    from symphony_fl.tracking.replay import replay_runs

    return replay_runs(run, uri)
