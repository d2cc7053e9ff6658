"""`symphony examples`: a copy of the example data, for installations without a checkout."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from symphony_fl.examples import DATA
from symphony_fl.storage.folders import made


def examples(
    folder: Annotated[Path, typer.Argument(metavar="[FOLDER]", help="Destination.")] = Path("examples/data"),
) -> int:
    """Copy the data of the documentation's examples. Existing files are left as they are."""
    destination = made(folder.expanduser())
    for file in sorted(filter(Path.is_file, DATA.iterdir())):
        copy = destination / file.name
        if not copy.exists():
            copy.write_bytes(file.read_bytes())
        is_changed = copy.read_bytes() != file.read_bytes()
        print(f"{copy}{' (your changed file was not replaced)' * is_changed}")
    return 0
