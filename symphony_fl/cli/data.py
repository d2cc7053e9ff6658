"""`symphony data`: a published data set, made into a folder that recipes can name."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

SKILLS = {
    "gsm8k": "gsm8k",
    "nq": "nq",
    "hotpotqa": "hotpotqa",
    "spider": "spider_sample",
    "bird": "spider_sample",
}
"""Data set -> the skill that asks its rows."""


def data(
    name: Annotated[
        str, typer.Argument(metavar="DATASET", help=", ".join(SKILLS), autocompletion=lambda: [*SKILLS])
    ],
    source: Annotated[Path, typer.Argument(metavar="SOURCE", help="Directory with the published files.")],
    folder: Annotated[Path, typer.Argument(metavar="FOLDER", help="New output directory.")],
    most: Annotated[
        int,
        typer.Option("--most", min=0, metavar="N", help="Maximum rows per split, chosen by hash (0: all)."),
    ] = 0,
) -> int:
    """Validate a published benchmark and convert it for recipes."""
    from symphony_fl.learning.skills.base import SkillError
    from symphony_fl.learning.skills.datasets.sources import is_evaluation_split
    from symphony_fl.sources.benchmarks import convert_benchmark, describe_split

    if name not in SKILLS:
        raise typer.BadParameter(f"must be one of {', '.join(SKILLS)}, got {name!r}", param_hint="DATASET")
    source = source.expanduser().resolve()
    folder = folder.expanduser().resolve()
    if not source.is_dir():
        raise typer.BadParameter(f"{source}: no such folder", param_hint="SOURCE")
    if folder.exists():
        raise typer.BadParameter(f"{folder}: already exists; choose a new directory", param_hint="FOLDER")
    try:
        splits = convert_benchmark(name, source, folder, most)
    except SkillError as error:
        raise typer.BadParameter(str(error), param_hint=name) from None
    for split, converted in splits.items():
        print(describe_split(split, converted))
        key = "tasks.tests" if is_evaluation_split(split) else "tasks.sources"
        print(f"  {key}=[{SKILLS[name]}={folder}:{split}@{converted.digest}]")
    return 0
