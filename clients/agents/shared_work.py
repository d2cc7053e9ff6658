"""Evaluations that the agents of a simulation compute once, together.

Agents often hold the same adapter and the same rows. An evaluation is divided into parts, and each part is stored in
the run directory under a file lock. Concurrent agents take different parts, and later ones only read. Devices share
nothing.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from filelock import FileLock, Timeout

from symphony_fl.storage.folders import EVALUATIONS, made


def open_shared_folder(home: Path, round: int, *, drop_earlier: bool) -> Path | None:
    """Create and return the folder in which simulated agents share a round's evaluation; None outside a simulation.

    `drop_earlier` deletes the folders of earlier rounds.
    """
    run = home.parent.parent
    if home.parent.name != "agents" or not (run / "recipe.json").is_file():
        return None
    root = made(run / EVALUATIONS)
    for folder in root.iterdir() if drop_earlier else ():
        if folder.name.isdecimal() and int(folder.name) < round:
            shutil.rmtree(folder, ignore_errors=True)
    return made(root / str(round))


def compute_parts(folder: Path | None, key: str, count: int, compute: Callable[[int], Any]) -> list[Any]:
    """Return `compute(i)` for i below `count`, cached as JSON under `key` in `folder` if there is one.

    Concurrent agents compute different parts under file locks, and wait for each other's results.
    """
    if folder is None:
        return list(map(compute, range(count)))
    results: dict[int, Any] = {}
    for timeout in (0, -1):  # take the free parts, then wait for the others
        for part in sorted(set(range(count)) - set(results)):
            file = folder / f"{key}-{part}.json"
            with suppress(Timeout), FileLock(file.with_suffix(".lock"), timeout=timeout):
                try:
                    results[part] = json.loads(file.read_bytes())
                except FileNotFoundError, ValueError:  # not computed, or its writer was killed
                    results[part] = compute(part)
                    with suppress(OSError):  # a full disk only costs the sharing
                        file.write_text(json.dumps(results[part]))
    return [results[part] for part in range(count)]
