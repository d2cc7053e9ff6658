"""`symphony runs`: the list of this user's runs."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import ResultFile, write_result

if TYPE_CHECKING:
    from symphony_fl.serving.run_list import RunSummary

LISTED = 20


def runs(
    folders: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="[DIR]...",
            help="Also search these directories, for runs that were moved or are not in the index.",
            show_default=False,
        ),
    ] = None,
    show_all: Annotated[bool, typer.Option("--all", help=f"List all runs, not the latest {LISTED}.")] = False,
    json_file: ResultFile = None,
) -> int:
    """List runs, the latest first, wherever their directories are."""
    from symphony_fl.reports.tables import Table
    from symphony_fl.serving.run_folder import ENDED
    from symphony_fl.serving.run_list import add_runs, list_runs

    for folder in folders or ():
        print(f"{folder}: found {add_runs(folder.expanduser())} runs")
    listed_runs = list_runs()
    write_result(json_file, {"runs": [asdict(run) | {"folder": str(run.folder)} for run in listed_runs]})
    if not listed_runs:
        print("no runs yet; start one with: symphony train, or symphony run")
        return 0
    default = next((run for run in listed_runs if (run.folder / ENDED).is_file()), None)
    shown = listed_runs if show_all else listed_runs[:LISTED]
    rows = tuple(("*" * (run is default), *_format_run(run)) for run in shown)
    print(Table("runs", "", ("", "time", "status", "model", "data", "held-out", "folder"), rows).text())
    print("\n  * is the default of other commands; --run takes a folder or its last name.")
    if len(shown) < len(listed_runs):
        print(f"  --all also lists {len(listed_runs) - len(shown):,} older runs.")
    return 0


def _format_run(run: RunSummary) -> tuple[str, ...]:
    """Return a run's table cells: time, status, model, skills, held-out score before and after, and folder."""
    before = "-" if run.before is None else f"{run.before:.3f}"
    return (
        run.format_time(),
        run.status,
        Path(run.model).name,
        shorten(", ".join(run.skills), 28, placeholder=" ..."),
        "-" if run.after is None else f"{run.measure} {before} to {run.after:.3f}",
        str(run.folder),
    )
