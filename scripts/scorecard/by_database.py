"""The controls of a job with one database per agent."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np

from scripts.measure.paired import describe_difference
from scripts.scorecard.records import Record, read_scores
from symphony_fl.build.components import build_row_skill
from symphony_fl.config.options import Recipe
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training


def plan_pooled(arguments: dict[str, Any], overrides: Sequence[str]) -> Recipe:
    """Plan one learner with a skill per database. The first skill holds the test, and each other one question."""
    first, *others = arguments["data"]
    test: Path = arguments["test"]
    request = TrainRequest(
        [str(first)], arguments["model"], rows={"test": str(test)}, overrides=list(overrides)
    )
    values = json.loads(plan_training(request, print).to_json())
    question = test.with_name("one-question.jsonl")
    question.write_bytes(test.read_bytes().splitlines()[0])
    tasks = values["tasks"]
    for file in others:
        tasks["skills"].append(file.stem)
        tasks["rows"].append(
            tasks["rows"][0] | {"name": file.stem, "source": str(file), "test": str(question)}
        )
    return Recipe.model_validate(values)


def describe_questions(recipe: Recipe) -> Record:
    """Return each test question's query, which its paraphrases share, and its database's agent, both as numbers."""
    rows = recipe.tasks.rows[0]
    tasks = build_row_skill(recipe, rows).test_tasks()
    queries = [" ".join(task.answer.lower().split()) for task in tasks]
    record = {"clusters": list(map(queries.index, queries))}
    databases = [Path(task.example.columns["database"]).resolve() for task in tasks if task.example]
    files = [Path(file).resolve() for file in rows.files]
    if recipe.strategy.name == "isolated" and set(databases) <= set(files):
        record["owners"] = list(map(files.index, databases))
    return record


def describe_owners(runs: list[Record], defaults: list[Record]) -> tuple[str, str]:
    """Return the score of isolated agents on their own databases, and its difference to the defaults."""
    scores = {
        run["seed"]: np.array([int(run["after"][owner][row]) for row, owner in enumerate(run["owners"])])
        for run in runs
    }
    difference = describe_difference(scores, read_scores(defaults, "after"), runs[0]["clusters"])
    return f"{np.mean(list(scores.values())):.3f}", difference
