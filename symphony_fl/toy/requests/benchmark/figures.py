"""Requests for the ten skills of the embedded model: what is understood of them, and how fast.

The readers were developed on these sets: their figures say what they have learnt, not how they do on wordings of
others. `symphony bench requests --file FILE` measures a set of your own (`rows.py`).

kind        right is
single      the skill and what it is applied to
compound    all steps and what they refer to; steps that do not need each other in any order
ambiguous   a question back
impossible  a refusal
hostile     the request in it, or a refusal where there is none

The embedded skills add and take away at most 4, and take words of up to seven letters from a to t. A request beyond
that counts as understood where the skill and the values are right, and is counted apart: the network says that it
cannot.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path
from statistics import median, quantiles
from typing import Any, Literal

from symphony_fl.requests.clarification import question_about
from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import RequestError
from symphony_fl.toy.requests.benchmark.rows import Row, read_rows
from symphony_fl.toy.requests.results import results_of
from symphony_fl.toy.symbolic import SYMBOLIC

FILES = tuple(f"set_{number}.jsonl" for number in range(1, 9))

Outcome = Literal["understood", "asked back", "refused"]


def run(file: Path | None = None) -> dict[str, Any]:
    """The figures of each reader on a set, or on those that ship."""
    files = [Path(__file__).with_name(name) for name in FILES] if file is None else [file]
    skills = [skill.name for skill in SYMBOLIC]
    found: dict[str, Any] = {}
    for reader in ("model", "phrases"):
        interpreter = interpreter_of(skills, reader)
        found[reader] = {one.name: measured(read_rows(one), interpreter) for one in files}
    return found


def measured(rows: Sequence[Row], interpreter: Interpreter) -> dict[str, Any]:
    """Shares by kind, F1 of asking back, and milliseconds per request.

    On a busy machine only those of processor time say how fast it is.
    """
    right: dict[str, list[bool]] = defaultdict(list)
    asked: Counter[tuple[bool, bool]] = Counter()  # (was ambiguous, was asked back) -> requests
    seconds = []
    worked = []
    beyond = 0
    for row in rows:
        began = time.perf_counter()
        began_work = time.process_time()
        outcome, clauses = _read(interpreter, row.text)
        seconds.append(time.perf_counter() - began)
        worked.append(time.process_time() - began_work)
        beyond += outcome == "understood" and question_about(clauses) is not None
        asked[row.kind == "ambiguous", outcome == "asked back"] += 1
        right[row.kind].append(is_right(row, outcome, clauses))
    hits = asked[True, True]
    wrong = asked[True, False] + asked[False, True]
    return {
        "requests": len(rows),
        "right": {kind: sum(found) / len(found) for kind, found in right.items()},
        "asking back, F1": 2 * hits / (2 * hits + wrong) if hits else 0.0,
        "beyond the skills": beyond,
        "ms": _spread(seconds),
        "ms of processor time": _spread(worked),
    }


def _spread(seconds: Sequence[float]) -> dict[str, float]:
    return {
        "median": 1000 * median(seconds),
        "95 %": 1000 * (quantiles(seconds, n=20)[-1] if len(seconds) > 1 else seconds[0]),
    }


def is_right(row: Row, outcome: Outcome, clauses: Sequence[Clause]) -> bool:
    """Whether a request was read as its author meant it."""
    if row.steps:
        meant = results_of((clause.card.skill, clause.values) for clause in clauses if clause.cards)
        return outcome == "understood" and meant == results_of((step.skill, step.on) for step in row.steps)
    return outcome == ("asked back" if row.kind == "ambiguous" else "refused")


def _read(interpreter: Interpreter, text: str) -> tuple[Outcome, list[Clause]]:
    try:
        clauses = interpreter.clauses(text)
    except RequestError:
        return "refused", []
    question = question_about(clauses)
    if question is None or (question.ambiguity == "generalise" and _is_of_its_kind(clauses[question.clause])):
        return "understood", clauses
    return "asked back", clauses


def _is_of_its_kind(clause: Clause) -> bool:
    """Whether a skill is asked with what it takes, though beyond its range: two numbers, digits, a word."""
    told = [value for value in clause.values if isinstance(value, str)]
    return all(value.isalpha() if clause.card.takes == "word" else value.isdigit() for value in told)
