"""The latest evaluation scores of a finished or ongoing run."""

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
    """Return each agent's held-out scores by skill: the final ones, or else the last evaluation of all agents.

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
                for did, scores in _read_json(folder / ENDED).items()
            },
            None,
        )
    evaluations = _list_evaluations(folder)
    if not evaluations:
        raise FolderError(f"{folder}: the agents have not been evaluated yet")
    return evaluations[-1]


def before_and_now(folder: Path) -> dict[str, tuple[float, float]]:
    """Return each skill's mean held-out accuracy at the first and the last evaluation.

    The result is empty if there are fewer than two evaluations.
    """
    evaluations = _list_evaluations(folder)
    if len(evaluations) < 2:
        return {}
    first, last = ([*one.skills.values()] for one in (evaluations[0], evaluations[-1]))
    return {
        skill: (fmean(agent[skill] for agent in first), fmean(agent[skill] for agent in last))
        for skill in first[0]
    }


def _list_evaluations(folder: Path) -> list[Measured]:
    """Return the evaluations that cover all agents, ordered by round."""
    if not (folder / HISTORY).is_file():  # a device keeps none
        return []
    roster = _read_json(folder / "agents.json")
    skills = _read_json(folder / "recipe.json")["tasks"]["skills"]
    by_round: dict[int, dict[str, dict[str, float]]] = defaultdict(dict)
    for event in _read_events(folder / HISTORY, "evaluate"):
        scored = [skill for skill in skills if f"accuracy/{skill}" in event["metrics"]]
        scores = {skill: float(event["metrics"][f"accuracy/{skill}"]) for skill in scored}
        by_round[event["round"]][roster[str(event["agent"])]["did"]] = scores
    return [
        Measured(agents, round_number)
        for round_number, agents in sorted(by_round.items())
        if len(agents) == len(roster)
    ]


def read_held_out(folder: Path) -> dict[str, int]:
    """Return the number of held-out rows in the last reported evaluation, for each skill made from a user's dataset."""
    return {
        name.removeprefix("held_out/"): int(count)
        for event in _read_events(folder / HISTORY, "evaluate")
        for name, count in event["metrics"].items()
        if name.startswith("held_out/")
    }


def bytes_sent(folder: Path) -> dict[int, float]:
    """Return the update bytes that each agent has sent over all edges, by agent id."""
    sent: dict[int, float] = defaultdict(float)
    for event in _read_events(folder / HISTORY, "bytes"):
        sent[event["agent"]] += event["metrics"].get("bytes/sent", 0.0)
    return dict(sent)


def _read_json(file: Path) -> dict[str, Any]:
    content: dict[str, Any] = json.loads(file.read_text(encoding="utf-8"))
    return content


def _read_events(file: Path, kind: str) -> Iterator[dict[str, Any]]:
    """Yield the events of one kind, skipping a last line that the run is still writing."""
    text = file.read_text(encoding="utf-8") if file.is_file() else ""
    for line in text[: text.rfind("\n") + 1].splitlines():
        event = json.loads(line)
        if event["kind"] == kind:
            yield event
