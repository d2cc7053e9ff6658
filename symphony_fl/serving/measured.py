"""What the agents of a run can do, as measured last: when it ended, or on the way."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Any

from symphony_fl.serving.run_folder import ENDED, check_begun
from symphony_fl.storage.folders import FolderError

HISTORY = "history.jsonl"


@dataclass(frozen=True)
class Measured:
    """Scores of one evaluation.

    Attributes
    ----------
    skills : did:key of an agent -> skill -> share of held-out tasks that it solved.
    rounds : after which that was; None where the run has ended.
    """

    skills: Mapping[str, Mapping[str, float]]
    rounds: int | None


def measured(folder: Path) -> Measured:
    """The last evaluation of all agents.

    Raises
    ------
    FolderError
        There is no run, or its agents have not been measured yet.
    """
    check_begun(folder)
    if (folder / ENDED).is_file():
        return Measured(
            {
                did: {skill: float(one["score"]) for skill, one in scores.items()}
                for did, scores in _read(folder / ENDED).items()
            },
            None,
        )
    found = _evaluations(folder)
    if not found:
        raise FolderError(f"{folder}: the agents have not been evaluated yet")
    return found[-1]


def before_and_now(folder: Path) -> dict[str, tuple[float, float]]:
    """Skill -> share of held-out tasks solved at the first and at the last evaluation of a run, mean over its agents;
    nothing where there was one evaluation only."""
    found = _evaluations(folder)
    if len(found) < 2:
        return {}
    first, last = ([*one.skills.values()] for one in (found[0], found[-1]))
    return {
        skill: (fmean(agent[skill] for agent in first), fmean(agent[skill] for agent in last))
        for skill in first[0]
    }


def _evaluations(folder: Path) -> list[Measured]:
    """Those in which all agents were measured, in the order of their rounds."""
    if not (folder / HISTORY).is_file():  # a device keeps none
        return []
    known = _read(folder / "agents.json")
    skills = _read(folder / "recipe.json")["tasks"]["skills"]
    by_round: dict[int, dict[str, dict[str, float]]] = defaultdict(dict)
    for event in _events(folder / HISTORY, "evaluate"):
        scores = {skill: float(event["metrics"][f"accuracy/{skill}"]) for skill in skills}
        by_round[event["round"]][known[str(event["agent"])]["did"]] = scores
    return [
        Measured(agents, number) for number, agents in sorted(by_round.items()) if len(agents) == len(known)
    ]


def read_held_out(folder: Path) -> dict[str, int]:
    """Return the number of evaluated rows that was last reported for each skill of a user's rows."""
    return {
        name.removeprefix("held_out/"): int(count)
        for event in _events(folder / HISTORY, "evaluate")
        for name, count in event["metrics"].items()
        if name.startswith("held_out/")
    }


def bytes_sent(folder: Path) -> dict[int, float]:
    """Bytes of updates that each agent has sent over all edges, by number."""
    sent: dict[int, float] = defaultdict(float)
    for event in _events(folder / HISTORY, "bytes"):
        sent[event["agent"]] += event["metrics"].get("bytes/sent", 0.0)
    return dict(sent)


def _read(file: Path) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(file.read_text(encoding="utf-8"))
    return found


def _events(file: Path, kind: str) -> Iterator[dict[str, Any]]:
    """Whole lines only: the run may be writing one."""
    text = file.read_text(encoding="utf-8") if file.is_file() else ""
    for line in text[: text.rfind("\n") + 1].splitlines():
        event = json.loads(line)
        if event["kind"] == kind:
            yield event
