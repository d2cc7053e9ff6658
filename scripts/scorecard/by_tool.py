"""Scores as means over tools. Requests for the same call are paraphrases, so intervals resample calls."""

from __future__ import annotations

from statistics import fmean
from typing import cast

import numpy as np

from scripts.scorecard.records import DEFAULTS, Record, describe_time, read_scores
from symphony_fl.build.components import build_row_skill
from symphony_fl.config.options import Recipe
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.sources.tools.skill import ToolSkill

RESAMPLES = 2000
WEAKEST = 3
HEADER = """
## Tools without tasks

Four agents of granite-4.0-350m each hold half of the tools, and the test offers all. Scores are means over tools, and
the start is the untrained model with the same prompt. Intervals resample the distinct calls of each tool.

| Job | Before | After | Difference | Three weakest tools | Unrelated requests with a call | Seed: minutes | MB | Commit |
|---|---|---|---|---|---|---|---|---|
"""  # noqa: E501


def describe_rows(recipe: Recipe) -> Record:
    """Return each test row's tool (empty for none) and the number of its call, and each agent's tools."""
    skill = cast(ToolSkill, build_row_skill(recipe, recipe.tasks.rows[0]))
    answers = [task.answer for task in skill.test_tasks()]
    return {
        "tools": [calls[-1]["name"] if calls else "" for calls in map(find_calls, answers)],
        "calls": list(map(answers.index, answers)),
        "held": [part.own_tools for part in skill.list_parts()],
    }


def average_tools(record: Record, scores: np.ndarray) -> dict[str, float]:
    """Return the mean score of each tool's rows."""
    tools = np.array(record["tools"])
    return {tool: float(scores[tools == tool].mean()) for tool in sorted(set(record["tools"]) - {""})}


def estimate_margin(record: Record, values: np.ndarray) -> float:
    """Return the half-width of a 95% bootstrap interval of the mean over tools."""
    rng = np.random.default_rng(0)
    calls = np.array(record["calls"])
    totals = np.bincount(calls, values)
    counts = np.bincount(calls)
    means = []
    for tool in average_tools(record, values):
        own = np.unique(calls[np.array(record["tools"]) == tool])
        drawn = rng.choice(own, (RESAMPLES, len(own)))
        means.append(totals[drawn].sum(axis=1) / counts[drawn].sum(axis=1))
    return 1.96 * float(np.mean(means, axis=0).std())


def summarize_runs(runs: list[Record]) -> tuple[float, float, tuple[float, float]]:
    """Return the mean over seeds and tools before and after training, and the span of the seeds' 95% intervals."""
    first = runs[0]
    before = [fmean(average_tools(first, one).values()) for one in read_scores(runs, "before").values()]
    scores = read_scores(runs, "after").values()
    after = np.array([fmean(average_tools(first, one).values()) for one in scores])
    margins = np.array([estimate_margin(first, one) for one in scores])
    return fmean(before), fmean(after), (min(after - margins), min(1.0, max(after + margins)))


def render_row(label: str, run: Record, default: Record | None) -> str:
    """Return the line of one run, compared with its start or with the defaults' run of its seed, if any."""
    seed = run["seed"]
    before = read_scores([run], "before")[seed]
    after = read_scores([run], "after")[seed]
    difference = ""
    if default:
        gain = 100 * (after - (before if run["arm"] == DEFAULTS else read_scores([default], "after")[seed]))
        difference = f"{fmean(average_tools(run, gain).values()):+.1f} ± {estimate_margin(run, gain):.1f}"
    by_tool = sorted(average_tools(run, after).values())
    unrelated = np.array(run["tools"]) == ""
    cells = (
        label,
        f"{fmean(average_tools(run, before).values()):.3f}",
        f"{fmean(by_tool):.3f}{_describe_holders(run)}",
        difference,
        f"{fmean(by_tool[:WEAKEST]):.2f}",
        f"{1 - before[unrelated].mean():.2f} to {1 - after[unrelated].mean():.2f}" if unrelated.any() else "",
        describe_time(run),
        f"{run['bytes'] / 1e6:.1f}",
        run["commit"],
    )
    return f"| {' | '.join(cells)} |"


def _describe_holders(run: Record) -> str:
    """Return the scores on an agent's own tools and on the others, if each agent has its own adapter."""
    if len(run["held"]) == 1 or len(run["after"]) != len(run["held"]):
        return ""
    scores: dict[bool, list[float]] = {True: [], False: []}
    for bits, held in zip(run["after"], run["held"], strict=True):
        for tool, score in average_tools(run, np.array(list(map(int, bits)))).items():
            scores[tool in held].append(score)
    return f"; own {fmean(scores[True]):.2f}, others {fmean(scores[False]):.2f}"
