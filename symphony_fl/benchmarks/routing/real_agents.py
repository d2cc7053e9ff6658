"""The same routers among the agents of a finished run: real models, held-out tasks, measured outcomes.

Every agent answers every task once. A router then observes only the outcomes of the answers that it chose.
The tasks differ from those on which the agents measured the confidence that they bid.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import product
from typing import Any

import numpy as np

from symphony_fl.benchmarks.routing.contest import SECONDS, Request, regret
from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.society.beacons.contract import Bid, Terms
from symphony_fl.society.calibration import calibrated, calibration_error, fit
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.fixed_rule import FixedRule
from symphony_fl.society.routing.lin_ucb import LinUCB
from symphony_fl.society.routing.router import Router
from symphony_fl.society.routing.ucb import UCB

PER_SKILL = 100  # tasks
ORDERS = 5  # random permutations of the tasks
OUTCOMES = 200  # per agent, for fitting the calibration of its confidence
ROUTERS: dict[str, Callable[[], Router]] = {"fixed rule": FixedRule, "UCB": UCB, "LinUCB": LinUCB}


def run(finished: FinishedRun, per_skill: int = PER_SKILL) -> dict[str, Any]:
    """Evaluate the routers on a finished run and return the metrics.

    solved        by router or baseline: fraction of tasks solved, per permutation
    calibration   calibration error of the bids, and of the answers' raw and fitted confidence
    requests, curves      regret curves, as in the simulated benchmark
    """
    tasks = held_out(finished.skills, per_skill, finished.recipe.tasks.held_out_seed + 1)
    answers = [answers_of(finished, agent_id, tasks) for agent_id in range(len(finished.agents))]
    right, confidence = (np.array(part) for part in zip(*answers, strict=True))  # [A, T] each
    skills = np.array([task.skill for task in tasks])
    able = {
        skill: [n for n, one in enumerate(finished.agents) if skill in one.skills]
        for skill in finished.skills
    }
    # Mean reward of each bidder, by skill.
    ability = {skill: right[able[skill]][:, skills == skill].mean(axis=1) for skill in able}
    permutations = [np.random.default_rng([seed, 8]).permutation(len(tasks)) for seed in range(ORDERS)]
    best = float(np.mean([ability[task.skill].max() for task in tasks]))
    regrets = {
        name: [
            regret(make(), requests_of(finished, tasks, right, able, ability, order))
            for order in permutations
        ]
        for name, make in ROUTERS.items()
    }
    solved = {
        "any agent": [float(right.mean())],
        "one agent for all": [float(right.mean(axis=1).max())],
        **{name: [best - float(one[-1]) / len(tasks) for one in curves] for name, curves in regrets.items()},
        "the best agent of each skill": [best],
    }
    indices = np.linspace(0, len(tasks) - 1, min(len(tasks), 100)).astype(int)
    return {
        "solved": solved,
        "calibration": _measure_calibration(finished, tasks, right, confidence, permutations),
        "requests": [int(index) + 1 for index in indices],
        "curves": {name: np.mean(curves, axis=0)[indices].tolist() for name, curves in regrets.items()},
    }


def table(figures: dict[str, Any]) -> str:
    """Format the result of `run` as text: each router's mean fraction of solved tasks, and the calibration errors."""
    lines = [f"{'router':30}{'tasks solved':>13}"]
    for name, shares in figures["solved"].items():
        lines.append(f"{name:30}{np.mean(shares):13.3f}")
    errors = ", ".join(f"{name} {error:.3f}" for name, error in figures["calibration"].items())
    return "\n".join([*lines, "", f"calibration error: {errors}"])


def answers_of(finished: FinishedRun, number: int, tasks: Sequence[Task]) -> tuple[np.ndarray, np.ndarray]:
    """Return the rewards and confidences of one agent's greedy answers, float64 [T] each."""
    generate = PolicyGeneration(finished.policy(finished.agents[number]), batch_size=256)
    right = np.zeros(len(tasks))
    confidence = np.zeros(len(tasks))
    for name in finished.skills:
        skill = get_skill(name)
        indices = [index for index, task in enumerate(tasks) if task.skill == name]
        prompts = [tasks[index].prompt for index in indices]
        written = generate(prompts, max_new_tokens=skill.max_new_tokens, stop=skill.stop)
        for index, answer in zip(indices, written, strict=True):
            right[index] = skill.verify(tasks[index], answer.text)
            confidence[index] = min(1.0, answer.confidence)
    return right, confidence


def requests_of(
    finished: FinishedRun,
    tasks: Sequence[Task],
    right: np.ndarray,
    able: dict[str, list[int]],
    ability: dict[str, np.ndarray],
    order: np.ndarray,
    promised: float | None = None,
) -> list[Request]:
    """Build one request, with its bids and their outcomes, per task index in `order`.

    Parameters
    ----------
    right : the reward of every agent on every task, [agents, tasks]
    able : skill -> the indices of the agents that bid on it
    ability : skill -> those agents' mean rewards
    promised : the confidence of every bid; None: the agent's final accuracy on the skill
    """
    offers = {
        skill: tuple(
            Bid(
                agent.did,
                b"",
                Terms(agent.skills[skill] if promised is None else promised, 1.0, 0.0, 0.1 * SECONDS, 0.0),
            )
            for agent in (finished.agents[agent_id] for agent_id in agent_ids)
        )
        for skill, agent_ids in able.items()
    }
    wanted = {skill: Requirements((skill,)) for skill in finished.skills}
    return [
        Request(wanted[skill], offers[skill], ability[skill], right[able[skill], index])
        for index in order
        for skill in [tasks[index].skill]
    ]


def _measure_calibration(
    finished: FinishedRun,
    tasks: Sequence[Task],
    right: np.ndarray,
    confidence: np.ndarray,
    permutations: Sequence[np.ndarray],
) -> dict[str, float]:
    """Return the calibration error of the `bids`, of the `answers`' confidence, and of that confidence once fitted.

    `right` and `confidence` are [agents, tasks]. Errors are averaged over agents and permutations. The fit uses the
    first `OUTCOMES` tasks of each, at most half, and the errors the rest.
    """
    errors = []
    for order, (agent, solved, confidences) in product(
        permutations, list(zip(finished.agents, right, confidence, strict=True))
    ):
        indices = [index for index in order if tasks[index].skill in agent.skills]
        num_fit = min(OUTCOMES, len(indices) // 2)
        first = indices[:num_fit]
        others = indices[num_fit:]
        curve = fit([(float(confidences[index]), bool(solved[index] == 1)) for index in first])
        promised = np.array([agent.skills[tasks[index].skill] for index in others])
        estimates = (promised, confidences[others], calibrated(confidences[others], curve))
        errors.append([calibration_error(predicted, solved[others]) for predicted in estimates])
    return dict(zip(("bids", "answers", "answers, fitted"), np.mean(errors, axis=0).tolist(), strict=True))
