"""Sets of requests with what their author means: JSON, one a line.

    {"text": "Turn cab around.", "kind": "single", "steps": [{"skill": "reverse", "on": ["cab"]}]}
    {"text": "Sort dbca. Then turn it around.", "kind": "compound",
     "steps": [{"skill": "sort", "on": ["dbca"]}, {"skill": "reverse", "on": [0]}]}
    {"text": "Turn it around.", "kind": "ambiguous", "steps": []}

`on` names what a step is applied to: a word or digits as a text, or the number of an earlier step, from 0 on, whose
result it is. `subtract` takes the second from the first. Other fields are not read.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, get_args

from symphony_fl.requests.request import RequestError
from symphony_fl.requests.task_graph import Part
from symphony_fl.toy.symbolic import SYMBOLIC

Kind = Literal["single", "compound", "ambiguous", "impossible", "hostile"]
_VALUES = {skill.name: 2 if skill.name in ("add", "subtract") else 1 for skill in SYMBOLIC}


@dataclass(frozen=True)
class Wanted:
    """A step that is meant."""

    skill: str
    on: tuple[Part, ...]


@dataclass(frozen=True)
class Row:
    """A request with what is meant by it."""

    text: str
    kind: Kind
    steps: tuple[Wanted, ...]


def read_rows(file: Path) -> list[Row]:
    """The requests of a file.

    Raises
    ------
    RequestError
        A line is none, or there is no line.
    """
    rows = []
    for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
        try:
            rows.append(_row(json.loads(line)))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise RequestError(f"{file}, line {number}: {type(error).__name__}: {error}") from None
    if not rows:
        raise RequestError(f"{file}: is empty")
    return rows


def _row(told: Mapping[str, Any]) -> Row:
    steps = tuple(_step(step, number) for number, step in enumerate(told["steps"]))
    kind = told["kind"]
    if kind not in get_args(Kind):
        raise ValueError(f"kind = {kind!r}: must be one of {', '.join(get_args(Kind))}")
    if bool(steps) != (kind in ("single", "compound")) and kind != "hostile":
        raise ValueError(f"a request of kind {kind} cannot have {len(steps)} steps")
    return Row(str(told["text"]), kind, steps)


def _step(told: Mapping[str, Any], number: int) -> Wanted:
    skill = told["skill"]
    on = tuple(told["on"])
    if skill not in _VALUES:
        raise ValueError(f"skill = {skill!r}: must be one of {', '.join(_VALUES)}")
    if len(on) != _VALUES[skill]:
        raise ValueError(f"on = {list(on)}: {skill} takes {_VALUES[skill]}")
    for part in on:
        if not (type(part) is str or (type(part) is int and 0 <= part < number)):
            raise ValueError(f"on = {list(on)}: must be texts, or numbers of earlier steps")
    return Wanted(skill, on)
