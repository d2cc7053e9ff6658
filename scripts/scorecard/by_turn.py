"""The jobs on people's dialogues with unfamiliar tools. Their runs get only schemas, and never see the test."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import numpy as np

import symphony_fl as sf
from scripts.measure.dialogues import KINDS, mark_rows, read_functions, read_lines, read_schemas
from scripts.measure.paired import compute_margin, describe_difference
from scripts.scorecard.records import Record, describe_time, read_scores
from symphony_fl.config.options import Recipe
from symphony_fl.sources.tools.starter.dialogues import read_corpus

TODAY = "2019-03-01"
CATALOGUE = 150  # tools
STARTER, UNTRAINED = "the starter", "untrained, without the checks"
STARTS = {STARTER: ("rounds=0",), UNTRAINED: ("rounds=0", "tasks.rows.warm_start=0")}
MEMBERS = {"four members": ("agents=4",), "isolated": ("agents=4", "strategy=isolated")}
HEADER = """
## Unfamiliar tools

Granite trains on the schemas alone, and then answers 231 turns of people's dialogues; see the [method](methods.md#unfamiliar-tools).
Members each hold a quarter of the tools, and the test offers all. Intervals are over dialogues, and the minutes leave out the test.

| Job | Score | Difference to the starter | Right calls | No call if a value is missing | No call if no tool fits | Seed: minutes | MB | Commit |
|---|---|---|---|---|---|---|---|---|
"""  # noqa: E501


def prepare_dialogues(data: Path, work: Path) -> dict[str, Any]:
    """Name the test's tools."""
    return {"tools": data / "report/tools.json"}


def prepare_catalogue(data: Path, work: Path) -> dict[str, Any]:
    """Write the test's tools among others from the starter's corpus."""
    tools = read_functions(data / "report/tools.json")
    names = {tool["name"] for tool in tools}
    others = {
        one["name"]: one for toolset in read_corpus() for one in toolset.tools if one["name"] not in names
    }
    rng = random.Random(0)
    tools += rng.sample(list(others.values()), CATALOGUE - len(tools))
    rng.shuffle(tools)
    (file := work / "tools.json").write_text(json.dumps(tools), encoding="utf-8")
    return {"tools": file}


def score_turns(run: Path, recipe: Recipe, data: Path, arm: str) -> Record:
    """Return each turn's result for each distinct adapter of a run, with the turn's kind and dialogue."""
    rows = read_lines(data / "report/rows.jsonl")
    schemas = read_schemas(data / "report/tools.json")
    inputs = [{"messages": row["messages"], "today": TODAY} for row in rows]
    results = []
    for agent in range(1 if recipe.gossips else recipe.agents):
        predictions = sf.load(run, agent=agent).predict(inputs, constrain=arm != UNTRAINED)
        answered = [{**row, "calls": one.calls} for row, one in zip(rows, predictions, strict=True)]
        marks, dialogues = mark_rows(answered, schemas)
        results.append("".join(str(int(mark)) for mark in marks))
    return {
        "before": [],
        "after": results,
        "kinds": "".join(str(KINDS.index(row["kind"])) for row in rows),
        "clusters": list(map(dialogues.index, dialogues)),
    }


def render_row(label: str, run: Record, starters: list[Record]) -> str:
    """Return the line of one run."""
    (scores,) = read_scores([run], "after").values()
    kinds = np.array(list(map(int, run["kinds"])))
    difference = ""
    if starters and run["arm"] != STARTER:  # the starter does not depend on the seed
        (start,) = read_scores(starters[:1], "after").values()
        difference = describe_difference({0: scores}, {0: start}, run["clusters"])
    cells = (
        label,
        f"{scores.mean():.3f} ± {compute_margin(scores, run['clusters']):.3f}",
        difference,
        *(f"{scores[kinds == kind].sum():.0f} of {sum(kinds == kind)}" for kind in range(len(KINDS))),
        describe_time(run),
        f"{run['bytes'] / 1e6:.1f}",
        run["commit"],
    )
    return f"| {' | '.join(cells)} |"
