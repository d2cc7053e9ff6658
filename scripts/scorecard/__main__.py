"""Run the scorecard's jobs on the defaults of `symphony train`, and write docs/scorecard.md.

    python -m scripts.scorecard DATA [JOB...] [--arm NAME...] [--seed N...]

DATA holds a folder per public dataset; docs/scorecard.md lists them. Results are kept in docs/scorecard.json, and a
recorded run is not repeated. An interrupted one resumes from `--work`. Without a job, all run.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np
import pandas as pd
from sklearn.feature_extraction.text import TfidfVectorizer
from sklearn.pipeline import make_pipeline
from sklearn.svm import LinearSVC

import symphony_fl as sf
from scripts.measure.paired import describe_difference
from symphony_fl.config.options import Recipe
from symphony_fl.identity.endorsements import wilson_interval
from symphony_fl.learning.model.free_memory import count_cores
from symphony_fl.metrics.history import History
from symphony_fl.storage.folders import made, write_atomically
from symphony_fl.storage.versions import read_result

ROOT = Path(__file__).resolve().parents[1]
RECORDS, PAGE = ROOT / "docs/scorecard.json", ROOT / "docs/scorecard.md"
MODEL, DEFAULTS, ALTERNATIVE = "HuggingFaceTB/SmolLM2-135M-Instruct", "defaults", "alternative"
LARGER = "HuggingFaceTB/SmolLM2-360M-Instruct"
SPIDER_DATABASES = ("concert_singer", "dog_kennels", "pets_1", "tvshow")
SNIPS = "`snips/`: the 2017-06-custom-intent-engines folder of sonos/nlu-benchmark (Coucke et al., 2018)"
_SECTIONS = {"adapter", "learner", "exchange", "topology", "curriculum", "selfplay", "reward"}
_ROW_SETTINGS = {
    "grammar",
    "candidates",
    "linking",
    "warm_start",
    "max_turns",
    "turn_tokens",
    "observation_tokens",
}

Record = dict[str, Any]


@dataclass(frozen=True)
class Job:
    """A task, the function that writes its files and returns the arguments of `sf.train`, and its controls."""

    title: str
    data: str
    prepare: Callable[[Path, Path], dict[str, Any]]
    arms: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    options: tuple[str, ...] = ()  # that define the job
    alternative: tuple[str, Callable[[dict[str, Any]], str]] | None = (
        None  # its name, and its digit per test row
    )


def prepare_assistant(data: Path, work: Path) -> dict[str, Any]:
    """Convert SNIPS to requests for four apps."""
    script = ROOT / "scripts/convert_assistant.py"
    subprocess.run([sys.executable, script, data / "snips"], cwd=work, check=True)
    files = [work / f"assistant_{agent}.jsonl" for agent in range(4)]
    return {"data": files, "test": work / "assistant_test.jsonl", "env": f"{script}:APPS"}


def prepare_snips(data: Path, work: Path) -> dict[str, Any]:
    """Convert SNIPS to texts and intents."""
    subprocess.run([sys.executable, ROOT / "scripts/convert_snips.py", data / "snips"], cwd=work, check=True)
    return {"data": work / "snips.csv", "test": work / "snips_test.csv"}


def prepare_cohorts(data: Path, work: Path) -> dict[str, Any]:
    """Give SNIPS as public rows to two small agents and a larger one."""
    return prepare_snips(data, work) | {"model": "", "models": [MODEL, LARGER], "public": True, "agents": 3}


def prepare_banking(data: Path, work: Path) -> dict[str, Any]:
    """Name the files of banking77."""
    return {"data": data / "banking77/train.csv", "test": data / "banking77/test.csv"}


def prepare_converted(job: str, folder: str, data: Path, work: Path, reward: str = "") -> dict[str, Any]:
    """Write the rows of a job of `convert_jobs.py`, which also holds the `reward` function."""
    script = ROOT / "scripts/convert_jobs.py"
    subprocess.run([sys.executable, script, job, data / folder], cwd=work, check=True)
    rewards = [f"{script}:{reward}"] if reward else []
    return {"data": work / f"{job}.jsonl", "test": work / f"{job}_test.jsonl", "reward": rewards}


def classify_linearly(arguments: dict[str, Any]) -> str:
    """Fit TF-IDF and a linear SVM to all training rows, and return a digit for each test row."""
    train, test = (pd.read_csv(arguments[key]).to_numpy().T for key in ("data", "test"))
    model = make_pipeline(TfidfVectorizer(ngram_range=(1, 2)), LinearSVC(random_state=0)).fit(*train)
    return "".join("01"[int(is_right)] for is_right in model.predict(test[0]) == test[1])


def prepare_spider(data: Path, work: Path) -> dict[str, Any]:
    """Select the four databases and their questions, from Spider as published or from `test.jsonl` and `databases/`."""
    folder = data / "spider"
    if (test := folder / "test.jsonl").is_file():
        return {"data": [folder / "databases" / f"{name}.sqlite" for name in SPIDER_DATABASES], "test": test}
    files = {name: folder / "database" / name / f"{name}.sqlite" for name in SPIDER_DATABASES}
    rows = [
        {"question": row["question"], "sql": row["query"], "database": str(files[row["db_id"]])}
        for row in json.loads((folder / "dev.json").read_bytes())
        if row["db_id"] in files
    ]
    (test := work / "spider.jsonl").write_text(
        "".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8"
    )
    return {"data": list(files.values()), "test": test}


LINEAR = "a linear classifier on the pooled rows, without privacy", classify_linearly
ALONE = "agents=2", "cohorts.models=[]", "tasks.rows.public=false"
JOBS = {
    "snips": Job("Seven labels", SNIPS, prepare_snips, alternative=LINEAR),
    "banking77": Job(
        "77 labels",
        "`banking77/`: train.csv and test.csv (Casanueva et al., 2020)",
        prepare_banking,
        alternative=LINEAR,
    ),
    "slurp": Job(
        "Sentences to JSON",
        "`slurp/`: devel.jsonl and test.jsonl (Bastianelli et al., 2020)",
        partial(prepare_converted, "slurp", "slurp"),
    ),
    "reading": Job(
        "Facts, by a reward",
        "`xquad-en/`: xquad.en.json (Artetxe et al., 2020)",
        partial(prepare_converted, "reading", "xquad-en", reward="state_fact"),
    ),
    "spider": Job(
        "Questions about several tables", "`spider/`: Spider 1.0 (Yu et al., 2018)", prepare_spider
    ),
    "assistant": Job(
        "Requests that need two tools",
        SNIPS,
        prepare_assistant,
        {"isolated": ("strategy=isolated",), "local reward": ("reward=local",)},
    ),
    "private": Job(
        "Seven labels at ε = 8",
        SNIPS,
        prepare_snips,
        {
            "epsilon 3": ("privacy.epsilon=3",),
            "skewed labels": ("tasks.rows.partition=dirichlet",),
            "isolated": ("strategy=isolated",),
            "plain start": ("privacy.whiten=0", "privacy.warm_start=0"),
        },
        ("privacy.epsilon=8",),
        LINEAR,
    ),
    "private-grpo": Job(
        "Seven labels by GRPO at ε = 8",
        SNIPS,
        prepare_snips,
        {},
        ("privacy.epsilon=8", "learner.supervised=0"),
        LINEAR,
    ),
    "cohorts": Job(
        "Seven labels by GRPO, two agents with a 360M peer",
        SNIPS,
        prepare_cohorts,
        {
            "no solutions": ("cohorts.share=0",),
            "no peer, equal compute": (*ALONE, "rounds=16", "tasks.patience=0"),
        },
        ("learner.supervised=0", "rounds=10"),
        LINEAR,
    ),
}


def select_settings(recipe: Recipe) -> dict[str, Any]:
    """Return the settings of a recipe that determine its learning."""
    rows = recipe.tasks.rows[0].model_dump(include=_ROW_SETTINGS)
    privacy = (
        {"privacy": recipe.privacy.model_dump(exclude={"units", "noise"})} if recipe.privacy.epsilon else {}
    )
    return recipe.model_dump(include=_SECTIONS, mode="json") | {"rows": rows} | privacy


def select_runs(records: list[Record], name: str, arm: str) -> list[Record]:
    """Return the records of one arm of a job."""
    return [one for one in records if (one["job"], one["arm"]) == (name, arm)]


def name_commit() -> str:
    """Return the checkout's commit, marked if anything but the docs has changed; outside git, the version."""
    commit, changes = (
        subprocess.run(["git", *words], cwd=ROOT, capture_output=True, text=True).stdout.strip()
        for words in (["describe", "--always"], ["diff", "--name-only", "HEAD", "--", ":!docs"])
    )
    return commit + "-dirty" * bool(changes) or sf.__version__


def run_job(name: str, arm: str, seed: int, data: Path, work: Path, records: list[Record]) -> Record:
    """Train or resume one run through Flower, and return its record. A control gets the defaults' rounds and batch."""
    folder, job = work / name / f"{arm}-{seed}".replace(" ", "-"), JOBS[name]
    earlier = 0.0
    if not (folder / "recipe.json").exists():
        overrides = list(job.options)
        if arm != DEFAULTS:
            first = next(iter(select_runs(records, name, DEFAULTS)), None)
            if first is None:
                sys.exit(f"{name}: run the arm {DEFAULTS!r} before {arm!r}")
            overrides += [f"rounds={first['rounds']}", *job.arms[arm]]
            if "privacy" in first["settings"]:  # its batch fills the time
                overrides.append(f"learner.supervised={first['settings']['learner']['supervised']}")
        arguments = {"model": MODEL} | job.prepare(data, made(work / name))
        sf.train(overrides=overrides, seed=seed, folder=folder, **arguments)
    elif not (folder / "result.json").exists() or read_result(folder)["status"] != "completed":
        if not (folder / "result.json").exists() and (history := folder / "history.jsonl").exists():
            earlier = (
                history.stat().st_mtime - (folder / "recipe.yaml").stat().st_mtime
            )  # a killed run's seconds
        sf.resume(folder)
    result, recipe = read_result(folder), sf.load_recipe(str(folder / "recipe.json"))
    events = sorted(
        History(folder / "history.jsonl").events("evaluate"), key=lambda one: (one.round, one.agent)
    )
    larger = [one.solved for one in events if recipe.select_cohort(one.agent).cohort][-1:]
    events = [one for one in events if not recipe.select_cohort(one.agent).cohort]
    return {
        "job": name,
        "arm": arm,
        "seed": seed,
        "commit": name_commit(),
        "rounds": recipe.rounds,
        "minutes": round((earlier + result["seconds"]) / 60, 1),
        "cores": count_cores(),
        "bytes": round(result["bytes_sent_per_agent"]),
        "settings": select_settings(recipe),
        # One digit per test row, for each distinct adapter.
        "before": list({one.adapter: one.solved for one in events if one.round == 0}.values()),
        "after": list({one.adapter: one.solved for one in events if one.round == events[-1].round}.values()),
    } | ({"larger": larger} if larger else {})


def run_alternative(name: str, data: Path, work: Path) -> Record:
    """Return the record of a job's alternative."""
    job = JOBS[name]
    assert job.alternative is not None
    solved = job.alternative[1](job.prepare(data, made(work / name)))
    return {"job": name, "arm": ALTERNATIVE, "seed": 0, "after": [solved]}


def describe_alternative(name: str, records: list[Record]) -> str:
    """Return the score and the name of a job's alternative."""
    runs, alternative = select_runs(records, name, ALTERNATIVE), JOBS[name].alternative
    return (
        f"{read_scores(runs, 'after')[0].mean():.3f}, {alternative[0]}"
        if runs and alternative
        else "not measured"
    )


def read_scores(records: list[Record], moment: str) -> dict[int, np.ndarray]:
    """Return by seed each test row's result `before` or `after`, averaged over the distinct adapters."""
    return {one["seed"]: np.mean([list(map(int, bits)) for bits in one[moment]], axis=0) for one in records}


def render_page(records: list[Record]) -> str:
    """Return the Markdown page of the records."""
    lines = []
    for name, job in JOBS.items():
        arms = {arm: select_runs(records, name, arm) for arm in (DEFAULTS, *job.arms)}
        for arm, runs in ((arm, runs) for arm, runs in arms.items() if runs):
            before, after = read_scores(runs, "before"), read_scores(runs, "after")
            rows, mean = len(runs[0]["after"][0]), fmean(one.mean() for one in after.values())
            cells = [
                f"{job.title} (`{name}`)" if arm == DEFAULTS else f"control: {arm}",
                str(rows),
                f"{fmean(one.mean() for one in before.values()):.3f}",
                "{:.3f} ({:.2f} to {:.2f})".format(mean, *wilson_interval(mean, rows)),
                describe_difference(
                    after, before if arm == DEFAULTS else read_scores(arms[DEFAULTS], "after")
                ),
                ", ".join(f"{one['minutes']:.0f} on {one['cores']}" for one in runs),
                f"{fmean(one['bytes'] for one in runs) / 1e6:.1f}",
                ", ".join(dict.fromkeys(one["commit"] for one in runs)),
                describe_alternative(name, records) if arm == DEFAULTS else "",
            ]
            if "larger" in runs[0]:
                larger = read_scores(runs, "larger")
                cells[3] += f"; the peer {np.mean(list(larger.values())):.3f}"
                if arm != DEFAULTS:
                    cells[4] += (
                        f"; the peer {describe_difference(larger, read_scores(arms[DEFAULTS], 'larger'))}"
                    )
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(
        [
            "<!-- Written by scripts/scorecard.py; do not edit. -->\n\n# Scorecard\n",
            "Each job trains four agents of SmolLM2-135M-Instruct through Flower on the defaults of `symphony train`,",
            "on AMD EPYC cores. Scores are the share of test rows solved, with 95% intervals over the rows.",
            "The difference, in points, is to the start, or for a control to the defaults.",
            "`make scorecard DATA=FOLDER` runs the jobs without a record.\n",
            "| Job | Rows | Before | After | Difference | Minutes on cores | MB sent per agent | Commit | "
            "Alternative |",
            "|---" * 9 + "|",
            *lines,
            "\nThe folder holds:\n",
            *dict.fromkeys(f"- {job.data}" for job in JOBS.values()),
            "",
        ]
    )


def read_records() -> list[Record]:
    """Return the recorded runs."""
    return list(json.loads(RECORDS.read_bytes())) if RECORDS.exists() else []


def add_record(record: Record) -> None:
    """Store a record, and rewrite the page."""
    lines = ",\n".join(map(json.dumps, records := [*read_records(), record]))
    write_atomically(RECORDS, f"[\n{lines}\n]\n".encode())
    PAGE.write_text(render_page(records), encoding="utf-8")


def main() -> None:
    """Run the jobs named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, metavar="DATA")
    parser.add_argument("jobs", nargs="*", metavar="JOB", help=", ".join(JOBS))
    parser.add_argument("--arm", nargs="+", help="by default all of a job's")
    parser.add_argument("--seed", nargs="+", type=int, default=[0])
    parser.add_argument("--work", type=Path, default=ROOT / "build/scorecard")
    options = parser.parse_args()
    if unknown := set(options.jobs) - JOBS.keys():
        parser.error(f"no job {min(unknown)!r}; the jobs are {', '.join(JOBS)}")
    data, work = options.data.resolve(), options.work.resolve()
    for name in options.jobs or JOBS:
        arms = [DEFAULTS, *JOBS[name].arms] + [ALTERNATIVE] * bool(JOBS[name].alternative)
        if unknown := set(options.arm or ()) - set(arms):
            parser.error(f"{name} has no arm {min(unknown)!r}")
        for arm in options.arm or arms:
            for seed in [0] if arm == ALTERNATIVE else options.seed:
                records = read_records()
                if any(one["seed"] == seed for one in select_runs(records, name, arm)):
                    continue
                add_record(
                    run_alternative(name, data, work)
                    if arm == ALTERNATIVE
                    else run_job(name, arm, seed, data, work, records)
                )
    PAGE.write_text(render_page(read_records()), encoding="utf-8")


if __name__ == "__main__":
    main()
