"""A sample of an agent's accepted and rejected proposals. It may quote private data, and is never sent."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from symphony_fl.storage.folders import write_json
from symphony_fl.storage.versions import add_version, check_version

FILE = "proposals.json"
MAX_STORED = 50  # of accepted proposals, and of rejected ones
MAX_CHARACTERS = 1000
ROUND_SAMPLE = 3  # accepted proposals of a round, besides one rejected
MAX_ROUNDS = 50  # with a sample: the first, and the latest


class Verdict(NamedTuple):
    """A checked proposal. `fault` is the reason for its rejection, and empty if it was accepted."""

    prompt: str
    answer: str
    fault: str


def read_verdicts(folder: Path) -> list[Verdict]:
    """Return the checked self-play proposals in the folder's `proposals.json`: accepted ones first, each oldest first.

    The list is empty if the file is missing or corrupt. Raises FormatError if a newer release wrote it.
    """
    try:
        return [Verdict(*row) for row in _read_file(folder)["verdicts"]]
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return []


def read_round_samples(folder: Path) -> dict[int, list[Verdict]]:
    """Return a few checked proposals of each round; none if the file has none. Raises FormatError."""
    try:
        return {int(round): [Verdict(*row) for row in rows] for round, rows in _read_file(folder)["rounds"]}
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return {}


def _read_file(folder: Path) -> Any:
    """Return the file's content. Raises FormatError if a newer release wrote it."""
    values = json.loads((folder / FILE).read_bytes())
    check_version(values, folder / FILE)
    return values


def _sample_round(verdicts: list[Verdict]) -> list[Verdict]:
    """Return accepted proposals with different answers, and a rejected one."""
    accepted = {verdict.answer: verdict for verdict in verdicts if not verdict.fault}
    rejected = [verdict for verdict in verdicts if verdict.fault]
    return [*list(accepted.values())[:ROUND_SAMPLE], *rejected[:1]]


def store_verdicts(folder: Path, verdicts: Iterable[Verdict], round: int = 0) -> None:
    """Add checked self-play proposals to the folder's `proposals.json`, without duplicates.

    Texts are cut to `MAX_CHARACTERS`. Only the last `MAX_STORED` accepted ones, and as many rejected, are retained.
    """
    new = [
        Verdict(prompt[-MAX_CHARACTERS:], answer[:MAX_CHARACTERS], fault)
        for prompt, answer, fault in verdicts
    ]
    distinct = dict.fromkeys([*read_verdicts(folder), *new])
    accepted = [verdict for verdict in distinct if not verdict.fault][-MAX_STORED:]
    rejected = [verdict for verdict in distinct if verdict.fault][-MAX_STORED:]
    first, *later = sorted((read_round_samples(folder) | {round: _sample_round(new)}).items())
    values = {"verdicts": accepted + rejected, "rounds": [first, *later[1 - MAX_ROUNDS :]]}
    write_json(folder / FILE, add_version(values, FILE))
