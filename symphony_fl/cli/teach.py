"""`symphony teach`: train a run's agents on the feedback on their answers."""

from __future__ import annotations

from typing import Annotated

import typer

from symphony_fl.cli.arguments import InProcess, ResultFile, Settings, check_folder
from symphony_fl.cli.gateway import RunFolder, run_of
from symphony_fl.cli.runs import run as start_run


def teach(
    run: RunFolder = None,
    settings: Settings = None,
    in_process: InProcess = False,
    run_dir: Annotated[
        str | None,
        typer.Option(
            "--run-dir",
            metavar="DIR",
            help="Directory of the new run (default: generated).",
            callback=check_folder,
        ),
    ] = None,
    json_file: ResultFile = None,
) -> int:
    """Start a new run from a finished one, and also train on its feedback."""
    folder = run_of(run)
    from symphony_fl.serving.teaching import teaching_of

    return start_run(
        str(folder / "recipe.json"),
        [*teaching_of(folder), *(settings or ())],
        None,
        in_process,
        run_dir,
        json_file,
    )
