"""One run of a job or of its alternative, as a record."""

from __future__ import annotations

import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import symphony_fl as sf
from scripts.measure import ROOT
from scripts.scorecard.by_database import describe_questions, plan_pooled
from scripts.scorecard.by_tool import describe_rows
from scripts.scorecard.by_turn import score_turns
from scripts.scorecard.cpu_time import measure_cpu
from scripts.scorecard.jobs import DATASETS, JOBS, MODEL
from scripts.scorecard.records import ALTERNATIVE, DEFAULTS, POOLED, SINGLE, Record, select_runs, write_rows
from scripts.scorecard.tool_jobs import ON_THE_APPS
from symphony_fl.build.model_size import uses_autocast
from symphony_fl.build.sources import Source
from symphony_fl.config.options import Recipe
from symphony_fl.data.tables import read_table
from symphony_fl.learning.model.free_memory import count_cores
from symphony_fl.metrics.history import History
from symphony_fl.storage.folders import made
from symphony_fl.storage.versions import read_result

_SECTIONS = {"adapter", "learner", "exchange", "topology", "curriculum", "selfplay", "reward"}
_DATABASE_SETTINGS = {"grammar", "candidates", "linking"}
_EPISODE_SETTINGS = {"warm_start", "max_turns", "turn_tokens", "observation_tokens"}


def select_settings(recipe: Recipe) -> dict[str, Any]:
    """Return the settings of a recipe that determine its learning."""
    options = recipe.tasks.rows[0]
    rows = options.model_dump(include=_DATABASE_SETTINGS if options.is_database else _EPISODE_SETTINGS)
    privacy = (
        {"privacy": recipe.privacy.model_dump(exclude={"units", "noise"})} if recipe.privacy.epsilon else {}
    )
    return recipe.model_dump(include=_SECTIONS, mode="json") | {"rows": rows} | privacy


def name_commit() -> str:
    """Return the checkout's commit, marked if anything but the docs has changed; outside git, the version."""
    commit, changes = (
        subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True).stdout.strip()
        for words in (["describe", "--always"], ["diff", "--name-only", "HEAD", "--", ":!docs"])
    )
    return commit + "-dirty" * bool(changes) or sf.__version__


def prepare_job(name: str, data: Path, work: Path) -> dict[str, Any]:
    """Write a job's files, and return its arguments of `sf.train`."""
    job = JOBS[name]
    if not (folder := data / job.dataset).is_dir():
        sys.exit(f"{folder}: no such folder; the job {name} needs {DATASETS[job.dataset]} there")
    return {"model": MODEL} | job.prepare(folder, made(work / name))


def write_share(table: Path, seed: int, file: Path) -> Path:
    """Write as many random rows of a table as one agent has."""
    rows = list(read_table(str(table)))
    return write_rows(random.Random(seed).sample(rows, len(rows) // Source.agents), file)


def list_overrides(name: str, arm: str, records: list[Record]) -> list[str]:
    """Return the options of an arm. A control gets the defaults' rounds, batch and float32 products."""
    job = JOBS[name]
    if arm == DEFAULTS:
        return list(job.options)
    first = next(iter(select_runs(records, name, DEFAULTS)), None)
    if first is None:
        sys.exit(f"{name}: run the arm {DEFAULTS!r} before {arm!r}")
    overrides = [*job.options, f"rounds={first['rounds']}", *job.arms[arm]]
    if "privacy" in first["settings"]:  # its batch fills the time
        overrides.append(f"learner.supervised={first['settings']['learner']['supervised']}")
    if first.get("autocast") is False:
        overrides.append("model.autocast=false")
    return overrides


def locate_run(name: str, arm: str, seed: int, work: Path) -> Path:
    """Return the folder of a run."""
    return work / name / f"{arm}-{seed}".replace(" ", "-")


def run_job(name: str, arm: str, seed: int, data: Path, work: Path, records: list[Record]) -> Record:
    """Train or resume one run through Flower, and return its record. Its CPU time includes all resumed parts."""
    job = JOBS[name]
    folder = locate_run(name, arm, seed, work)
    cpu_file = folder.with_name(f"{folder.name}.cpu")
    commit = name_commit()
    if not (folder / "recipe.json").exists():
        overrides = list_overrides(name, arm, records)
        arguments = prepare_job(name, data, work)
        if arm == SINGLE:
            arguments["data"] = write_share(arguments["data"], seed, work / name / f"share-{seed}.jsonl")
        if arm == ON_THE_APPS:
            run_job("apps", DEFAULTS, seed, data, work, records)
            arguments["start"] = locate_run("apps", DEFAULTS, seed, work)
        cpu_file.unlink(missing_ok=True)
        with measure_cpu(cpu_file):
            if arm == POOLED and isinstance(arguments.get("data"), list):
                sf.run(plan_pooled(arguments, [*overrides, f"seed={seed}"]), folder=folder)
            else:
                sf.train(overrides=overrides, seed=seed, folder=folder, **arguments)
    with measure_cpu(cpu_file) as meter:
        if not (folder / "result.json").exists() or read_result(folder)["status"] != "completed":
            sf.resume(folder)
        if read_result(folder).get("stopped_by") == "time":  # a score must not depend on the machine
            sf.resume(folder, ["limits.minutes=0"])
    cpu_minutes = round(meter.read_seconds() / 60, 1)
    result, recipe = read_result(folder), sf.load_recipe(str(folder / "recipe.json"))
    record = {
        "job": name,
        "arm": arm,
        "seed": seed,
        "commit": commit,
        "rounds": recipe.rounds,
        "cpu_minutes": cpu_minutes,
        "cores": count_cores(),
        "autocast": uses_autocast(recipe),
        "bytes": round(result["bytes_sent_per_agent"]),
        "settings": select_settings(recipe),
    }
    if job.is_by_turn:
        return record | score_turns(folder, recipe, data / job.dataset, arm)
    return record | read_evaluations(folder, recipe) | (describe_rows(recipe) if job.is_by_tool else {})


def read_evaluations(folder: Path, recipe: Recipe) -> Record:
    """Return the results of a run's first and last evaluation."""
    events = sorted(
        History(folder / "history.jsonl").events("evaluate"), key=lambda one: (one.round, one.agent)
    )
    larger = [one.solved for one in events if recipe.select_cohort(one.agent).cohort][-1:]
    events = [one for one in events if not recipe.select_cohort(one.agent).cohort]
    questions = describe_questions(recipe) if recipe.tasks.rows[0].metric == "sql" else {}
    tested = slice(len(questions["clusters"]) if questions else None)  # a pooled learner answers a few more
    return (
        {
            "details": {
                key: [round(one.metrics.get(key, 0.0), 3) for one in (events[0], events[-1])]
                for key in events[-1].metrics
                if key.startswith(
                    ("accuracy_field/", "reward/held_out", "completions/sure", "completions/right_if_sure")
                )
            },
            # One digit per test row, for each distinct adapter.
            "before": list({one.adapter: one.solved[tested] for one in events if one.round == 0}.values()),
            "after": list(
                {one.adapter: one.solved[tested] for one in events if one.round == events[-1].round}.values()
            ),
        }
        | questions
        | ({"larger": larger} if larger else {})
    )


def run_alternative(name: str, data: Path, work: Path) -> Record:
    """Return the record of a job's alternative."""
    alternative = JOBS[name].alternative
    assert alternative is not None
    results = alternative.score(prepare_job(name, data, work))
    return {"job": name, "arm": ALTERNATIVE, "seed": 0} | results
