"""The scorecard as a Markdown table and as a figure."""

from __future__ import annotations

from pathlib import Path
from statistics import fmean

import numpy as np
from matplotlib.figure import Figure

from scripts.measure.paired import compute_margin, describe_difference
from scripts.scorecard import by_tool, by_turn
from scripts.scorecard.by_database import describe_owners
from scripts.scorecard.jobs import DATASETS, JOBS
from scripts.scorecard.records import (
    ALTERNATIVE,
    DEFAULTS,
    Record,
    describe_time,
    read_records,
    read_scores,
    select_runs,
)
from symphony_fl.identity.endorsements import wilson_interval
from symphony_fl.storage.folders import made

_PAGE = """\
<!-- Written by scripts/scorecard; do not edit. -->

# Scorecard

Unless its title says otherwise, each job trains four agents of SmolLM2-135M-Instruct through Flower on the defaults of
`symphony train`, on AMD EPYC or Intel Xeon cores. Scores are the share of test rows with the full score, with 95%
intervals over the rows. Questions with the same query count as one cluster.
A start of 0.000 on 1,000 or more rows may come from a sample of 300.
The difference, in points, is to the start, or for a control or an alternative to the defaults. Jobs with tools or
ε begin after a supervised warm start on made-up rows. Linear models get all training rows, pooled and without privacy.

Times include start-up and evaluation: "25 CPU" is CPU minutes, and "25 on 1" elapsed minutes on one core.
"bf16" marks runs with [bfloat16 products](hardware.md#mixed-precision-on-a-cpu), which are up to twice as fast.
Processors differ as much, so times compare only roughly.

| Job | Rows | Before | After | Difference | Seed: minutes | MB sent per agent | Commit |
|---|---|---|---|---|---|---|---|
{rows}
{turns}{tools}
## Reproduce a row

<!-- not run: needs the data and takes hours -->
```bash
python -m scripts.scorecard DATA spider --seed 1 --to build/mine    # one job, with its controls
make scorecard DATA=DATA    # all runs without a record, into this page
```

A default run fills its time limit, so give it the listed number of cores, as with `taskset -c 0`.
The processor affects the arithmetic and the planned length, so scores vary between machines, as they do between seeds.
`DATA` holds:

{datasets}
"""


def average_scores(runs: list[Record], moment: str) -> float:
    """Return the share of solved rows, over all seeds."""
    return fmean(one.mean() for one in read_scores(runs, moment).values())


def compute_interval(runs: list[Record], clusters: list[int]) -> tuple[float, float]:
    """Return Wilson's interval of the final score, for the number of independent rows that the clusters are worth."""
    scores = np.mean(list(read_scores(runs, "after").values()), axis=0)
    rows = len(scores)
    if clusters and (margin := compute_margin(scores, clusters)):
        rows = min(rows, round(rows * (compute_margin(scores) / margin) ** 2))
    return wilson_interval(float(scores.mean()), rows)


def render_row(label: str, runs: list[Record], defaults: list[Record]) -> str:
    """Return the table's line for the runs of one arm."""
    arm, rows, mean = runs[0]["arm"], len(runs[0]["after"][0]), average_scores(runs, "after")
    clusters = defaults[0].get("clusters", [])
    after = "{:.3f} ({:.2f} to {:.2f})".format(mean, *compute_interval(runs, clusters))
    scores, others = (
        read_scores(runs, "after"),
        read_scores(defaults, "before" if arm == DEFAULTS else "after"),
    )
    if arm == ALTERNATIVE:  # it has no seed
        difference = describe_difference(dict.fromkeys(others, scores[0]), others, clusters)
        return f"| {label} | {rows} | | {after} | {difference} | | | |"
    before = f"{average_scores(runs, 'before'):.3f}"
    difference = describe_difference(scores, others, clusters)
    for key in runs[0].get("details", ()):
        first, last = np.mean([one["details"][key] for one in runs], axis=0)
        name = key.removeprefix("accuracy_field/").removeprefix("completions/").removesuffix("/held_out")
        before, after = f"{before}; {name} {first:.2f}", f"{after}; {name} {last:.2f}"
    if "owners" in runs[0]:
        own, lead = describe_owners(runs, defaults)
        after += f"; own database {own}"
        difference += f"; own database {lead}"
    if "larger" in runs[0]:
        after += f"; the peer {average_scores(runs, 'larger'):.3f}"
        if arm != DEFAULTS:
            peer = describe_difference(read_scores(runs, "larger"), read_scores(defaults, "larger"))
            difference += f"; the peer {peer}"
    minutes = ", ".join(map(describe_time, runs))
    megabytes = fmean(one["bytes"] for one in runs) / 1e6
    commits = ", ".join(dict.fromkeys(one["commit"] for one in runs))
    return (
        f"| {label} | {rows} | {before} | {after} | {difference} | {minutes} | {megabytes:.1f} | {commits} |"
    )


def render_tools(records: list[Record]) -> str:
    """Return the section of the jobs that are scored by tool; empty without a record."""
    rows = []
    for name, job in JOBS.items():
        defaults = {run["seed"]: run for run in select_runs(records, name, DEFAULTS)}
        if not (job.is_by_tool and any(run["job"] == name for run in records)):
            continue
        for arm in (DEFAULTS, *job.arms):
            label = f"**{job.title}** (`{name}`)" if arm == DEFAULTS else f"control: {arm}"
            runs = select_runs(records, name, arm)
            lines = [by_tool.render_row(label, run, defaults.get(run["seed"])) for run in runs]
            rows += lines or [f"| {label} | | not measured | | | | | | |"]
    return by_tool.HEADER + "\n".join(rows) + "\n" if rows else ""


def render_turns(records: list[Record]) -> str:
    """Return the section of the jobs on people's dialogues; empty without a record."""
    rows = []
    for name, job in JOBS.items():
        if not (job.is_by_turn and select_runs(records, name, DEFAULTS)):
            continue
        starters = select_runs(records, name, by_turn.STARTER)
        for arm in (DEFAULTS, *job.arms):
            label = f"**{job.title}** (`{name}`)" if arm == DEFAULTS else f"control: {arm}"
            lines = [by_turn.render_row(label, run, starters) for run in select_runs(records, name, arm)]
            rows += lines or [f"| {label} | not measured | | | | | | | |"]
    return by_turn.HEADER + "\n".join(rows) + "\n" if rows else ""


def render_page(records: list[Record]) -> str:
    """Return the Markdown page of the jobs whose defaults have a record."""
    rows = []
    for name, job in JOBS.items():
        if job.is_by_tool or job.is_by_turn:
            continue
        labels = {
            DEFAULTS: f"**{job.title}** (`{'`, `'.join([name, *job.options])}`)",
            **{arm: f"control: {arm}" for arm in job.arms},
        }
        if job.alternative:
            labels[ALTERNATIVE] = f"alternative: {job.alternative.title}"
        defaults = select_runs(records, name, DEFAULTS)
        for arm, label in labels.items():
            if defaults and (runs := select_runs(records, name, arm)):
                rows.append(render_row(label, runs, defaults))
            elif defaults:
                rows.append(f"| {label} | | | not measured | | | | |")
    datasets = [f"- `{folder}/`: {text}" for folder, text in DATASETS.items()]
    return _PAGE.format(
        rows="\n".join(rows),
        turns=render_turns(records),
        tools=render_tools(records),
        datasets="\n".join(datasets),
    )


def draw_figure(records: list[Record]) -> Figure:
    """Plot the score of each job on the defaults before and after training, and its alternative's."""
    names = [
        name
        for name, job in JOBS.items()
        if job.is_default and not job.is_by_turn and select_runs(records, name, DEFAULTS)
    ]
    figure = Figure(figsize=(9, 1.1 + 0.33 * len(names)), layout="constrained")
    axes = figure.subplots()
    for index, name in enumerate(names):
        runs = select_runs(records, name, DEFAULTS)
        if JOBS[name].is_by_tool:
            before, after, interval = by_tool.summarize_runs(runs)
        else:
            before = average_scores(runs, "before")
            after = average_scores(runs, "after")
            interval = compute_interval(runs, runs[0].get("clusters", []))
        axes.hlines(index, before, after, color="0.8")
        axes.hlines(index, *interval, color="C0", linewidth=2.5)
        axes.plot(before, index, "o", color="0.6", label="before", clip_on=False)
        axes.plot(after, index, "o", color="C0", label="after, with 95% interval")
        alternative = JOBS[name].alternative
        if alternative is None:
            axes.text(1.02, index, "the untrained model", color="0.4", va="center", fontsize="small")
        elif others := select_runs(records, name, ALTERNATIVE):
            axes.plot(
                average_scores(others, "after"), index, "x", color="C3", label="alternative", clip_on=False
            )
            axes.text(1.02, index, alternative.title, color="C3", va="center", fontsize="small")
    axes.set_yticks(range(len(names)), [JOBS[name].title for name in names])
    axes.set(xlim=(0, 1), ylim=(len(names) - 0.4, -0.6), xlabel="Share of test rows solved")
    axes.spines[["top", "right"]].set_visible(False)
    handles = {str(line.get_label()): line for line in axes.lines}
    figure.legend(handles.values(), handles.keys(), loc="outside upper right", ncols=3, frameon=False)
    return figure


def write_page(folder: Path) -> None:
    """Write the page and the figure of a folder's records."""
    records = read_records(folder)
    (folder / "scorecard.md").write_text(render_page(records), encoding="utf-8")
    draw_figure(records).savefig(made(folder / "images") / "scorecard.png", dpi=110)
