"""The `--planner` option of the commands that take requests."""

from __future__ import annotations

from typing import Annotated

import typer

Planner = Annotated[
    str,
    typer.Option(
        "--planner",
        metavar="MODEL",
        help="Clarify and decompose requests with an instruct model: a hub name, a folder, or an OpenAI-compatible "
        "endpoint as URL#MODEL, with its key in SYMPHONY_PLANNER_API_KEY. Default: answer requests whole.",
    ),
]
