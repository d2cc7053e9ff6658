"""`symphony feedback impact`: a run's effect on the agreement with its feedback authors, as text and in MLflow."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.build.learners import grpo_settings, recipe_start
from symphony_fl.learning.feedback.impact import impacts
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.metrics.history import History
from symphony_fl.reports.impact import plot_impact
from symphony_fl.reports.tables import Table
from symphony_fl.serving.finished_run import FinishedRun, RunAgent
from symphony_fl.storage.folders import safe_name
from symphony_fl.tracking.tracker import ended_run

MEASURED = 1000  # held-out comparisons of an agent
HEAD = ("agent", "domain", "giver", "role", "pairs", "before", "after", "solved_before", "solved_after")


def impact(run: Path, track: bool) -> dict[str, object]:
    """Print and plot each agent's held-out preference accuracy per feedback author and subject, before and after a run.

    Returns the rows under `impact`; `track` also logs them to MLflow. If the subject is a skill, its held-out accuracy
    is included. Agents without feedback are skipped.
    """
    finished = FinishedRun(run)
    rows = _measure_rows(finished)
    if not rows:
        print("no held-out comparisons in this run")
        return {"impact": []}
    cells = tuple(tuple(_format_cell(row[name]) for name in HEAD) for row in rows)
    print(Table("impact", "", tuple(name.replace("_", " ") for name in HEAD), cells).text())
    (run / "plots").mkdir(exist_ok=True)
    changes = {_format_label(row): (row["before"], row["after"]) for row in rows}
    picture = plot_impact(changes, run / "plots" / "impact.png")
    if track:
        with ended_run(finished.recipe, run) as tracker:
            for row in rows:
                for step, when in ((0, "before"), (finished.recipe.rounds, "after")):
                    tracker.agent(row["agent"], step, _build_metrics(row, when))
            tracker.artifact(picture, "plots")
    return {"impact": rows}


def _measure_rows(finished: FinishedRun) -> list[dict[str, Any]]:
    """Return one row with the columns `HEAD` per agent, domain and feedback author, from held-out comparisons."""
    history = History(finished.folder / "history.jsonl")
    form = grpo_settings(finished.recipe).form
    rows = []
    for agent in finished.agents:
        if not (agent.home / FILE).is_file():
            continue
        store = FeedbackStore(agent.home / FILE)
        records = store.draw(("preference", "ranking"), MEASURED, np.random.default_rng(0), held_out=True)
        store.close()
        policy = finished.policy(agent)
        start = _build_initial_adapter(finished, policy, agent)
        for one in impacts(policy, start, records, form, finished.recipe.tasks.skills):
            rows.append(
                {"agent": agent.number} | asdict(one) | _read_accuracies(history, agent.number, one.domain)
            )
    return rows


def _build_initial_adapter(finished: FinishedRun, policy: Policy, agent: RunAgent) -> np.ndarray:
    """Return the run's initial adapter, float32 [P]. Kinds other than `lora` start equal to the base model."""
    now = policy.get()
    if finished.recipe.adapter.kind == "lora" or finished.recipe.adapter.start:
        start, _ = recipe_start(finished.select_recipe(agent), policy, agent.number)
    else:
        start = policy.initial(finished.recipe.seed)
    policy.set(now)
    return start


def _read_accuracies(history: History, agent: int, domain: str) -> dict[str, float | None]:
    """Return an agent's first and last accuracy on the skill `domain`, as `solved_before` and `solved_after`.

    Both are None if the domain is not a skill.
    """
    accuracies = [
        event.metrics[f"accuracy/{domain}"]
        for event in history.events("evaluate")
        if event.agent == agent and f"accuracy/{domain}" in event.metrics
    ]
    return {
        "solved_before": accuracies[0] if accuracies else None,
        "solved_after": accuracies[-1] if accuracies else None,
    }


def _build_metrics(row: Mapping[str, Any], when: str) -> dict[str, float]:
    """Return a row's impact/<domain>/agreement/<author> and impact/<domain>/accuracy; `when` is before or after."""
    domain = safe_name(row["domain"] or "any")
    values = {
        f"impact/{domain}/agreement/{_format_author(row)}": row[when],
        f"impact/{domain}/accuracy": row[f"solved_{when}"],
    }
    return {name: value for name, value in values.items() if value is not None}


def _format_label(row: Mapping[str, Any]) -> str:
    """Return a row's plot label: its agent, its domain, and the end of the author's did:key or else the role."""
    giver = f"…{row['giver'][-6:]}" if row["giver"] else row["role"]
    return f"agent {row['agent']}, {row['domain'] or 'any subject'}, {giver}"


def _format_author(row: Mapping[str, Any]) -> str:
    """Return the author's did:key without its prefix, or the role if the author is unknown."""
    return str(row["giver"]).removeprefix("did:key:") or str(row["role"])


def _format_cell(value: object) -> str:
    """Format a table cell: a float with three decimals, and None or an empty string as "-"."""
    return f"{value:.3f}" if isinstance(value, float) else "-" if value in (None, "") else str(value)
