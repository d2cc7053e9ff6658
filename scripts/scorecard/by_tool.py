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

One learner trains granite-4.0-350m from the starter, with checked calls. As members, four agents each hold a quarter of
the tools, and the test offers all. Scores are means over tools. Intervals resample the distinct calls of each tool.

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
    before = [_average(first, one) for one in read_scores(runs, "before").values()]
    scores = read_scores(runs, "after").values()
    after = np.array([_average(first, one) for one in scores])
    margins = np.array([estimate_margin(first, one) for one in scores])
    return fmean(before), fmean(after), (min(after - margins), min(1.0, max(after + margins)))


def render_row(label: str, run: Record, default: Record | None) -> str:
    """Return the line of one run, compared with its start or with the defaults' run of its seed, if any."""
    seed = run["seed"]
    before = read_scores([run], "before")[seed]
    after = read_scores([run], "after")[seed]
    by_tool = sorted(average_tools(run, after).values())
    score = f"{fmean(by_tool):.3f}"
    has_holders = 1 < len(run["held"]) == len(run["after"])
    if has_holders:
        own = _score_rows(run, is_held=True)
        others = _score_rows(run, is_held=False)
        score += f"; own {_average(run, own):.2f}, others {_average(run, others):.2f}"
    difference = ""
    if default:
        reference = before if run["arm"] == DEFAULTS else read_scores([default], "after")[seed]
        difference = _describe_gain(run, after - reference)
        if has_holders:
            difference += f"; own {_describe_gain(run, own - reference)}"
    unrelated = np.array(run["tools"]) == ""
    cells = (
        label,
        "" if run.get("rounds") == 0 else f"{_average(run, before):.3f}",
        score,
        difference,
        f"{fmean(by_tool[:WEAKEST]):.2f}",
        f"{1 - before[unrelated].mean():.2f} to {1 - after[unrelated].mean():.2f}" if unrelated.any() else "",
        describe_time(run),
        f"{run['bytes'] / 1e6:.1f}",
        run["commit"],
    )
    return f"| {' | '.join(cells)} |"


def _average(run: Record, scores: np.ndarray) -> float:
    return fmean(average_tools(run, scores).values())


def _describe_gain(run: Record, gains: np.ndarray) -> str:
    return f"{100 * _average(run, gains):+.1f} ± {100 * estimate_margin(run, gains):.1f}"


def _score_rows(run: Record, *, is_held: bool) -> np.ndarray:
    """Return each row's mean score over the agents that hold its tool, or over those that do not."""
    solved = np.array([list(map(int, bits)) for bits in run["after"]])
    counted = np.array([np.isin(run["tools"], held) == is_held for held in run["held"]])
    return cast(np.ndarray, (solved * counted).sum(axis=0) / counted.sum(axis=0).clip(min=1))
