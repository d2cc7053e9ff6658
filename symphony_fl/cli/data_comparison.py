"""`symphony compare DATA --model NAME`: gossip, FedAvg, each agent alone and one pooled learner.

A comparison's directory is named by its arguments and the content of its inputs, so a repeated command resumes. It
holds a plan per seed, and a run directory per strategy and seed.
"""

from __future__ import annotations

import hashlib
import math
import shutil
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any

from symphony_fl.build.checks import check_recipe, run_preflight
from symphony_fl.cli import watched
from symphony_fl.cli.arguments import write_result
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.run_directory import lock_run
from symphony_fl.metrics.baselines import describe_baselines
from symphony_fl.metrics.history import History
from symphony_fl.reports.tables import comparison, summary, tracked_at
from symphony_fl.serving.run_folder import is_completed
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import (
    closed_folder,
    made,
    safe_name,
    symphony_folder,
    write_atomically,
)
from symphony_fl.storage.versions import read_result
from symphony_fl.tracking.datasets import hash_source, list_datasets
from symphony_fl.tracking.destination import is_inherited, resolve_destination
from symphony_fl.tracking.spool import StoreAway, read_parent_id
from symphony_fl.tracking.tracker import TRAINING_VIEW
from symphony_fl.training.alternatives import derive_alone, derive_fedavg, derive_pooled, pool_files
from symphony_fl.training.arguments import TrainRequest, list_keys, parse_request
from symphony_fl.training.plan import plan_training

EVALUATIONS = 4  # per run, besides the one before training
Result = dict[str, Any]


def compare_on_data(request: TrainRequest, seeds: Sequence[int], runtime: str, json_file: str | None) -> int:
    """Run or resume the strategies, print and track their comparison, and return 1 if a run failed."""
    asked = parse_request(request).build_recipe()
    _check_request(request, asked)
    folder = _locate_comparison(request, asked)
    report = cache(partial(print, flush=True))  # the seeds' plans share most lines
    with lock_run(made(folder)):
        recipes = []
        for seed in seeds:
            recipes += _list_strategies(_load_plan(request, seed, folder, report), report)
        report(f"comparing {len(recipes)} runs in {folder}; the same command resumes them")
        results = run_comparison(recipes, asked, folder, runtime, json_file)
    return 0 if all(result["status"] == "completed" for result in results) else 1


def run_comparison(
    recipes: Sequence[Recipe], asked: Recipe, folder: Path, runtime: str, json_file: str | None = None
) -> list[Result]:
    """Run or resume recipes in a folder, print and track their comparison under `asked`, and return the results."""
    results = _run_missing(recipes, folder, runtime)
    write_result(json_file, {"runs": results})
    _show_results(results, asked, folder)
    return results


def _check_request(request: TrainRequest, asked: Recipe) -> None:
    """Raise RecipeError for settings that leave nothing to compare."""
    if "seed" in list_keys(request.overrides):
        raise RecipeError("seed: name the seeds of a comparison with --seeds")
    if asked.strategy.name != "gossip" or asked.agents < 2 or asked.cohorts.models:
        raise RecipeError(
            "compare --model: needs two or more agents with one model, and chooses the strategies itself"
        )
    if asked.limits.minutes:
        raise RecipeError("limits.minutes: would stop the runs after unequal work; give --rounds instead")
    if asked.privacy.epsilon or asked.privacy.canaries:
        raise RecipeError("privacy: every compared run would spend the budget again; compare on public rows")


def _locate_comparison(request: TrainRequest, asked: Recipe) -> Path:
    """Return the directory for these arguments, data and code files."""
    rows = asked.tasks.rows[0]
    code = [entry.partition(":")[0] for entry in (*rows.rewards, rows.env, *rows.tools)]
    digests = [request.digest, asked.model.name, *(dataset.digest for dataset in list_datasets(asked))]
    digests += [hash_source(file, "", "") for file in code if Path(file).expanduser().is_file()]
    key = hashlib.sha256(" ".join(digests).encode()).hexdigest()[:8]
    return closed_folder(symphony_folder()) / "comparisons" / f"{safe_name(asked.name)}-{key}"


def _load_plan(request: TrainRequest, seed: int, folder: Path, report: Callable[[str], None]) -> Recipe:
    """Return a seed's gossip recipe. It is stored, because a later plan could find other hardware."""
    file = folder / f"plan-s{seed}.json"
    if not file.exists():
        overrides = ["tasks.patience=0", *request.overrides, f"seed={seed}", "name=gossip"]
        recipe = plan_training(replace(request, overrides=overrides), report)
        run_preflight(recipe, report, local=True, resuming=False)  # before pooling hides the files' names
        changes: dict[str, Any] = {
            "limits": recipe.limits.model_copy(update={"minutes": 0.0})
        }  # for equal work
        if "tasks.evaluate_every" not in list_keys(request.overrides):
            interval = math.ceil(recipe.rounds / EVALUATIONS)
            changes["tasks"] = recipe.tasks.model_copy(update={"evaluate_every": interval})
        recipe = pool_files(recipe.model_copy(update=changes), folder / "rows.jsonl")
        write_atomically(file, recipe.to_json().encode())
    return load_recipe(str(file))


def _list_strategies(gossip: Recipe, report: Callable[[str], None]) -> list[Recipe]:
    """Return the checked recipes of one seed."""
    recipes = [gossip, derive_fedavg(gossip), derive_alone(gossip)]
    if gossip.tasks.rows[0].files:
        report("note: these sources cannot be joined into one table, so there is no pooled learner")
    else:
        recipes.append(derive_pooled(gossip))
    return list(map(check_recipe, recipes))


def _run_missing(recipes: Sequence[Recipe], folder: Path, runtime: str) -> list[Result]:
    """Run or resume the recipes that have not completed, and return the results of all."""

    def locate(recipe: Recipe) -> Path:
        return folder / f"{recipe.name}-s{recipe.seed}"

    missing = [recipe for recipe in recipes if not is_completed(locate(recipe))]
    for recipe in missing:
        if recipe.strategy.name == "fedavg" and locate(recipe).exists():
            print(f"note: FedAvg cannot resume, so {locate(recipe).name} starts again")
            with lock_run(locate(recipe)):
                shutil.rmtree(locate(recipe))
    started = watched.run_each([(recipe.name, recipe) for recipe in missing], runtime, locate)
    results = {locate(recipe): result for recipe, (_, result) in zip(missing, started, strict=True)}
    return [(results.get(run) or read_result(run)) | {"folder": str(run)} for run in map(locate, recipes)]


def _show_results(results: Sequence[Result], asked: Recipe, folder: Path) -> None:
    """Print the table, and save and track it with the curves."""
    from symphony_fl.reports.dashboard import read_curve, render_comparison  # loads matplotlib

    table = comparison(results).omit("before", "lowest agent", "kB received", "busiest kB")
    completed = [result for result in results if result["status"] == "completed"]
    remarks = _list_remarks(completed)
    print(table.text() + "\n", table.note, *remarks, sep="\n  ", end="\n\n")
    if not completed:
        return
    curves = [
        read_curve(result["recipe"], History(Path(result["folder"], "history.jsonl")), result["agents"])
        for result in completed
    ]
    page = folder / "comparison.html"
    write_atomically(page, render_comparison(asked.name, table, remarks, curves).encode())
    print(f"  curves  {page}")
    _track(completed, asked, f"```{table.text()}\n```", page)


def _list_remarks(completed: Sequence[Result]) -> list[str]:
    """Return the lines below the table."""
    if not completed:
        return []
    first = completed[0]
    lines = [line for line in summary(first) if line[0] == "accuracy before"] + describe_baselines(
        first, first["run"]
    )
    lines += [("warning", f"{one['run']}: {line}") for one in completed for line in one.get("warnings", ())]
    if not first.get("has_answers", True):
        lines.append(
            ("note", "the rows have no answers, so accuracy stands for the reward, rescaled to [0, 1]")
        )
    return [f"{topic}: {text}" for topic, text in lines]


def _track(completed: Sequence[Result], asked: Recipe, text: str, page: Path) -> None:
    """Log the comparison as the parent of its runs in MLflow, and print the link. An outage is only a warning."""
    from symphony_fl.tracking.mlflow_store import log_comparison  # loads MLflow

    folders = [Path(result["folder"]) for result in completed]
    uri, experiment = resolve_destination(asked.tracking.uri, asked.tracking.experiment, folders[0])
    artifact = None if is_inherited(uri, asked.tracking.uri) else page
    link = ""
    if not event_files(uri):
        try:
            children = list(map(read_parent_id, folders))
            where, parent = log_comparison(uri, experiment, f"compare {asked.name}", text, artifact, children)
        except StoreAway as error:
            fix = "run `symphony replay all`, then this command again"
            print(f"symphony: warning: the comparison is not in MLflow ({error}); {fix}", file=sys.stderr)
            return
        tab = f"/artifacts/{page.name}" if artifact else ""
        link = f"#/experiments/{where}/runs/{parent}{tab}{TRAINING_VIEW}"
    print("", *tracked_at(completed[0] | {"mlflow_link": link}), sep="  ")
