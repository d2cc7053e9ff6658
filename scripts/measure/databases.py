"""Compare self-play on databases with its controls.

    python -m scripts.measure.databases QUESTIONS FOLDER [ARM... key=value...] [--seed N] [--rows N]

QUESTIONS is the scorecard's Spider folder, or has JSON lines with `question`, `sql` and `database`. One agent per
database trains through Flower on the defaults of `symphony train`, and never sees these
questions. Runs in FOLDER are resumed or reused. Without an arm, the finished ones are compared.
"""

import argparse
import json
from collections import defaultdict
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

import symphony_fl as sf
from clients.agents.greedy_answers import answer_tasks
from scripts.measure.paired import print_table
from scripts.scorecard.jobs import prepare_spider
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy
from symphony_fl.config.options import Recipe
from symphony_fl.config.resources import Resources
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.skills.base import MIN_SUPPORT
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.storage.folders import made
from symphony_fl.storage.versions import read_result
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

ARMS = {
    "main": "",
    "untrained": "",
    "GRPO and AdamW": "learner.prompts=2",
    "isolated": "strategy=isolated tasks.validation=0",  # validation only compares the end with the start
    "invented cells": "tasks.rows.cells=invented",
    "own writer": "tasks.rows.writer=self",
}
COMMON = "tasks.held_out=1", "limits.minutes=100000"  # the length is planned without them

Answers = dict[int, dict[str, Any]]  # by line of QUESTIONS


def answer(policy: Policy, recipe: Recipe, options: argparse.Namespace, database: str = "") -> Answers:
    """Answer the questions, or only those about one `database`."""
    skill: Any = replace(build_row_skill(recipe, recipe.tasks.rows[0]), test=str(options.questions))
    tasks = skill.test_tasks()[: options.rows]
    tasks = [task for task in tasks if database in ("", task.example.columns["database"])]
    replies, answers = answer_tasks(policy, recipe, tasks, recipe.learner.max_new_tokens).by_index, {}
    for index, task in enumerate(tasks):
        expected, error = skill.find_expected(task), ""
        try:
            run_query(expected.schema, replies[index].text)
        except SqlError as failure:
            error = failure.detail
        answers[task.example.number] = {"question": expected.question, "sql": task.answer, "error": error}
        answers[task.example.number] |= vars(replies[index])
    return answers


def measure(arm: str, overrides: list[str], folder: Path, options: argparse.Namespace) -> Answers:
    """Train an arm for the default's rounds, and answer. An isolated agent answers about its own database."""
    lines = options.questions.read_text(encoding="utf-8").splitlines()
    files = sorted({str(options.questions.parent / json.loads(one)["database"]) for one in lines})
    recipe = plan_training(TrainRequest(files, options.model, overrides=overrides), lambda line: None)
    if arm == "untrained":
        policy = recipe_policy(recipe, resources=Resources(at_once=1))
        policy.set(policy.initial(options.seed))
        return answer(policy, recipe, options)
    if not (folder / "recipe.json").exists():
        settings = [*COMMON, *ARMS[arm].split(), *overrides, f"rounds={recipe.rounds}"]
        sf.train(files, options.model, settings, seed=options.seed, in_process=False, folder=folder)
    elif not (folder / "result.json").exists() or read_result(folder)["status"] != "completed":
        sf.resume(folder)
    run, answers = FinishedRun(folder), {}
    for agent, database in zip(run.agents, files if arm == "isolated" else [""], strict=False):
        answers |= answer(run.policy(agent), run.recipe, options, database)
    return answers


def compare(folder: Path) -> None:
    """Print each finished arm's failures and calibration, and its accuracy beside that of `main`."""
    arms: dict[str, dict[int, np.ndarray]] = defaultdict(dict)
    for file in sorted(folder.glob("*/*/answers.json")):
        (arm, seed, _), rows = file.parts[-3:], json.loads(file.read_bytes())
        scores, support, fails = np.array(
            [(row["score"], row["confidence"], bool(row["error"])) for row in rows]
        ).T
        arms[arm][int(seed)], is_sure = scores, support >= MIN_SUPPORT
        print(
            f"{arm}, seed {seed}: {fails.sum():.0f} of {len(rows)} fail to run; {scores[is_sure].sum():.0f} of "
            f"{is_sure.sum()} sure ones are right; the surest half {scores[support >= np.median(support)].mean():.3f}"
        )
    print_table(arms, "main")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name in ("questions", "folder"):
        parser.add_argument(name, type=lambda text: Path(text).resolve())
    parser.add_argument("words", nargs="*", metavar="ARM", help="; ".join(ARMS))
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--rows", type=int)
    options = parser.parse_args()
    if options.questions.is_dir():
        options.questions = prepare_spider(options.questions, made(options.folder))["test"]
    overrides = [word for word in options.words if "=" in word]
    for arm in (word for word in options.words if word not in overrides):
        folder = options.folder / " ".join([arm, *overrides]).replace("/", "_") / str(options.seed)
        if not (file := folder / "answers.json").exists():
            answers = measure(arm, overrides, folder, options)
            folder.mkdir(parents=True, exist_ok=True)
            file.write_text(
                json.dumps([answers[line] for line in sorted(answers)], indent=1), encoding="utf-8"
            )
    compare(options.folder)


if __name__ == "__main__":
    main()
