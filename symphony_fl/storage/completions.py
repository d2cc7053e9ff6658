"""A sample of an agent's completions by round. It quotes the agent's rows, and is never sent."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from symphony_fl.storage.folders import write_json
from symphony_fl.storage.versions import add_version, check_version

FILE = "completions.json"
MAX_STORED = 2000
MAX_CHARACTERS = 2000


class Completion(NamedTuple):
    """A greedy completion of a `validation` or `test` row. `signs` names its signs of degeneration."""

    round: int
    split: str
    prompt: str
    completion: str
    answer: str
    reward: float | None
    signs: str


def read_completions(folder: Path) -> list[Completion]:
    """Return the stored sample, oldest first; none if the file is missing or corrupt. Raises FormatError."""
    try:
        values = json.loads((folder / FILE).read_bytes())
        check_version(values, folder / FILE)
        return [Completion(*row) for row in values["completions"]]
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return []


def store_completions(folder: Path, completions: Iterable[Completion]) -> None:
    """Write completions to the folder's `completions.json`, replacing stored ones of the same round and split.

    Texts are cut to `MAX_CHARACTERS`, prompts from the left, and only the last `MAX_STORED` rows are retained.
    """
    new = [
        row._replace(
            prompt=row.prompt[-MAX_CHARACTERS:],
            completion=row.completion[:MAX_CHARACTERS],
            answer=row.answer[:MAX_CHARACTERS],
        )
        for row in completions
    ]
    replaced = {(row.round, row.split) for row in new}
    rows = [row for row in read_completions(folder) if (row.round, row.split) not in replaced] + new
    write_json(folder / FILE, add_version({"completions": rows[-MAX_STORED:]}, FILE))
