"""`symphony experiment paper`: its runs, and the report of them."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from symphony_fl.cli.arguments import check_replaceable, write_outputs
from symphony_fl.experiment import REPORT_FILES
from symphony_fl.launch.feasible import check_feasible
from symphony_fl.launch.runtime import IN_PROCESS, cores
from symphony_fl.storage.folders import closed_run_folder, symphony_folder
from symphony_fl.tracking.destination import resolve_tracking_uri

if TYPE_CHECKING:
    from symphony_fl.experiment.paradigms import Planned

TINY = "tiny"  # `paradigms.TINY`, which loads much
QUICK_SEEDS = (0, 1)
SEEDS = (0, 1, 2)


@dataclass(frozen=True)
class Asked:
    """The command's arguments. Empty or None selects the default."""

    paradigms: Sequence[str]
    model: str
    seeds: Sequence[int]
    quick: bool
    folder: str | None
    parallel: int | None
    readme: str | None
    runtime: str


def paper(asked: Asked) -> int:
    """Run or resume each training paradigm with every seed, write the report and log it to MLflow.

    Returns the exit status: 1 if any run failed.
    """
    from symphony_fl.experiment.paradigms import QUICK, TRACKING, plan, usual
    from symphony_fl.experiment.runner import result_of, run_all, run_folder_of, runs_at_once
    from symphony_fl.reports.tables import ways

    names = asked.paradigms or (QUICK if asked.quick else usual(asked.model))
    seeds = asked.seeds or (QUICK_SEEDS if asked.quick else SEEDS)
    planned = plan(list(dict.fromkeys(names)), seeds, asked.model, asked.quick)
    folder = _choose_folder(asked)
    named_outputs = [folder / name for name in REPORT_FILES if asked.folder]
    check_replaceable(named_outputs, "--folder")
    for item in planned:
        if result_of(folder, item) is None:
            check_feasible(item.recipe, asked.runtime == IN_PROCESS)
    if asked.readme:
        from symphony_fl.experiment.report import check_marks

        check_marks(Path(asked.readme))
    closed_run_folder(folder)
    parallel = asked.parallel or runs_at_once(planned, cores())
    _print_line(f"folder {folder}")
    if asked.quick:
        _print_line("--quick is a smoke test: it has too few steps and seeds to rank the paradigms.")
    failures = run_all(planned, folder, parallel, _print_line, asked.runtime)
    done = [item for item in planned if result_of(folder, item) is not None]
    for failure in failures:
        item = failure.planned
        print(f"symphony: {item.paradigm}, seed {item.seed}: {failure.error}", file=sys.stderr)
    if not done:
        return 1
    from symphony_fl.experiment import report  # loads matplotlib and scipy

    results = [result for item in done if (result := result_of(folder, item)) is not None]
    described = _describe_command(asked, planned) | {"ways": ways(results)}
    with write_outputs(named_outputs, "--folder"):
        written = report.write(folder, described, done, lambda item: run_folder_of(folder, item))
    if asked.readme:
        report.into_readme(Path(asked.readme), written.tables, written.source)
    from symphony_fl.tracking.mlflow_store import log_summary

    log_summary(resolve_tracking_uri(), f"paper {asked.model}", written.files, TRACKING)
    _print_line(f"report {written.page}")
    return 1 if failures else 0


def _choose_folder(asked: Asked) -> Path:
    """Return --folder, or else `experiments/paper-MODEL[-quick]` in the Symphony directory."""
    if asked.folder:
        return Path(asked.folder).expanduser().resolve()
    name = f"paper-{asked.model}{'-quick' if asked.quick else ''}"
    return symphony_folder() / "experiments" / name


def _describe_command(asked: Asked, planned: Sequence[Planned]) -> dict[str, str]:
    """Return the report's `command` line that reproduces the experiment, and `quick`, which is "yes" or ""."""
    names = list(dict.fromkeys(item.paradigm for item in planned))
    seeds = list(dict.fromkeys(item.seed for item in planned))
    words = ["symphony experiment paper"]
    words += ["--paradigms", *names] if asked.paradigms else []
    words += ["--model", asked.model] if asked.model != TINY else []
    words += ["--quick"] if asked.quick else []
    words += ["--in-process"] if asked.runtime == IN_PROCESS else []
    words += ["--seeds", *map(str, seeds)]
    return {"command": " ".join(words), "quick": "yes" if asked.quick else ""}


def _print_line(line: str) -> None:
    print(line, flush=True)
