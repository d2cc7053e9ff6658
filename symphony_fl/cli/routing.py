"""`symphony routing`: how well routers assign tasks to the agents of a finished run."""

from __future__ import annotations

from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Annotated, Any

import typer

from symphony_fl.cli.arguments import ResultFile, write_result
from symphony_fl.cli.gateway import RunFolder, run_of

if TYPE_CHECKING:
    from symphony_fl.serving.finished_run import FinishedRun


def routing(
    run: RunFolder = None,
    tasks: Annotated[int, typer.Option("--tasks", min=25, max=480, help="Held-out tasks per skill.")] = 100,
    json_file: ResultFile = None,
) -> int:
    """Compare request routers on held-out tasks and log the result to MLflow."""
    folder = run_of(run)
    from symphony_fl.benchmarks.routing import real_agents
    from symphony_fl.config.recipe import RecipeError
    from symphony_fl.learning.skills import SkillError
    from symphony_fl.reports.regret import plot_regret
    from symphony_fl.serving.finished_run import FinishedRun

    finished = FinishedRun(folder)
    try:
        results = real_agents.run(finished, tasks)
    except SkillError as error:  # a skill has fewer held-out tasks
        raise RecipeError(f"--tasks {tasks}: {error}") from None
    plots = finished.folder / "plots"
    plots.mkdir(exist_ok=True)
    picture = plot_regret(results["requests"], results["curves"], plots / "routing.png")
    print(real_agents.table(results))
    write_result(json_file, results)
    if (finished.folder / "tracking.json").is_file():
        _track(finished, results, picture)
    return 0


def _track(finished: FinishedRun, results: dict[str, Any], picture: Path) -> None:
    """Log each router's mean solved fraction, the calibration errors and the plot to the run's tracking store."""
    from symphony_fl.tracking.tracker import ended_run

    values = {
        f"routing/{_to_metric_name(router)}": fmean(shares) for router, shares in results["solved"].items()
    }
    values |= {
        f"calibration/{_to_metric_name(label)}": error for label, error in results["calibration"].items()
    }
    with ended_run(finished.recipe, finished.folder) as tracker:
        tracker.run(finished.recipe.rounds, values)
        tracker.artifact(picture, "plots")


def _to_metric_name(words: str) -> str:
    """Convert a label to a metric name: lower case, without commas, and with underscores for spaces."""
    return words.lower().replace(",", "").replace(" ", "_")
