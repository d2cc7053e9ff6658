"""A network against its best agent, the router's learning curve, and the further gain from gossip.

The recipe `specialists` runs with three seeds. Its agents then answer held-out tasks other than those of
their own evaluation. The router assigns 200 requests, with and without feedback on the answers. Finally,
training continues from the agents' mean adapter, with and without gossip, and each agent keeps practising its
own skills.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.api import run as start_run
from symphony_fl.benchmarks.routing.contest import SECONDS, Request
from symphony_fl.benchmarks.routing.real_agents import answers_of, requests_of
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.metrics.statistics import estimate
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.society.routing.lin_ucb import LinUCB

SEEDS = (0, 1, 2)
PER_SKILL = 50  # tasks
REQUESTS = 200
PART = 50  # the first and the last PART requests are reported separately
UNKNOWN = 0.5  # confidence bid by agents without a self-evaluation
MORE = ("rounds=5", "tasks.evaluate_every=5", "tracking.plots=false")
GAINS = (
    ("first run: network", "first run: best single agent"),
    ("gossip: best single agent", "isolated: best single agent"),
    ("gossip: network", "isolated: network"),
)
AFTERWARDS = {
    "gossip": ("exchange.rule.keep=0", "exchange.selection.density=0.05"),
    "isolated": ("strategy=isolated",),
}


def run(seeds: Sequence[int] = SEEDS) -> dict[str, Any]:
    """Compare a routed network of agents with its best member; return each seed's `measure` and their `summary`."""
    rows = [measure(seed) for seed in seeds]
    return {"mean and half of the 95 % interval": summary(rows), "runs": rows}


def summary(rows: Sequence[dict[str, float]]) -> dict[str, tuple[float, float | None]]:
    """Return the mean and 95 % half-width of every metric, and of the paired differences in `GAINS`."""
    columns = {name: [row[name] for row in rows] for name in rows[0]}
    gains = {f"{more} - {less}": [row[more] - row[less] for row in rows] for more, less in GAINS}
    estimates = {name: estimate(values) for name, values in (columns | gains).items()}
    return {name: (interval.mean, interval.half) for name, interval in estimates.items() if interval}


def measure(seed: int) -> dict[str, float]:
    """Train the recipe `specialists`, continue it with and without gossip, and evaluate the three runs.

    Returns the metrics of `_evaluate_run` under the prefixes "first run", "gossip" and "isolated".
    """
    with tempfile.TemporaryDirectory(prefix="symphony-network-") as directory:
        first = Path(directory) / "first"
        start_run(
            "specialists", ["tracking.plots=false"], seed=seed, in_process=True, folder=first, progress=None
        )
        metrics = _evaluate_run(FinishedRun(first), "first run", seed)
        for name, settings in AFTERWARDS.items():
            folder = Path(directory) / name
            overrides = [f"adapter.start={first}", *MORE, *settings]
            start_run("specialists", overrides, seed=seed, in_process=True, folder=folder, progress=None)
            metrics |= _evaluate_run(FinishedRun(folder), name, seed)
    return metrics


def _evaluate_run(finished: FinishedRun, name: str, seed: int) -> dict[str, float]:
    """Return seven metrics of a run on held-out tasks, with keys prefixed by `name`.

    They are the accuracy of the best single agent and of the routed network, and the fraction of requests routed to
    the best agent for their skill. That fraction is also given for uninformative bids: over the first and the last
    `PART` requests, with and without feedback to the router.
    """
    tasks = held_out(finished.skills, PER_SKILL, finished.recipe.tasks.held_out_seed + 1)
    # [A, T]
    right = np.array([answers_of(finished, agent_id, tasks)[0] for agent_id in range(len(finished.agents))])
    order = np.random.default_rng([seed, REQUESTS]).permutation(len(tasks))
    best, network = _route_requests(_build_requests(finished, tasks, right, order, None), feedback=True)
    metrics = {
        f"{name}: best single agent": float(right.mean(axis=1).max()),
        f"{name}: network": float(network.mean()),
        f"{name}: right choices": float(best.mean()),
    }
    for feedback in (True, False):
        best, _ = _route_requests(
            _build_requests(finished, tasks, right, order, UNKNOWN)[:REQUESTS], feedback=feedback
        )
        condition = "with feedback" if feedback else "feedback discarded"
        metrics[f"{name}: right choices, nothing known, first {PART}, {condition}"] = float(
            best[:PART].mean()
        )
        metrics[f"{name}: right choices, nothing known, last {PART}, {condition}"] = float(
            best[-PART:].mean()
        )
    return metrics


def _build_requests(
    finished: FinishedRun, tasks: Sequence[Task], right: np.ndarray, order: np.ndarray, promised: float | None
) -> list[Request]:
    """Build one request per task index in `order`, on which every agent bids.

    `right` holds the agents' rewards, [agents, tasks]. Each bids the confidence `promised`, or its accuracy if None.
    """
    skills = np.array([task.skill for task in tasks])
    able = {skill: list(range(len(finished.agents))) for skill in finished.skills}
    ability = {skill: right[:, skills == skill].mean(axis=1) for skill in able}
    return requests_of(finished, tasks, right, able, ability, order, promised)


def _route_requests(requests: Sequence[Request], *, feedback: bool) -> tuple[np.ndarray, np.ndarray]:
    """Route the requests with a new LinUCB router, which learns from the rewards only if `feedback`.

    Returns whether each went to the best agent, and its reward, float64 [T] each.
    """
    router = LinUCB()
    best = np.zeros(len(requests))
    rewards = np.zeros(len(requests))
    for index, request in enumerate(requests):
        choice = router.rank(request.requirements, request.bids, SECONDS)[0]
        winner = request.bids.index(choice.bid)
        best[index] = request.worth[winner] == request.worth.max()
        rewards[index] = request.rewards[winner]
        if feedback:
            router.learn(choice, float(rewards[index]))
    return best, rewards
