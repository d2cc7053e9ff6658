"""The same routers among the agents of a finished run: real models, held-out tasks, measured outcomes.

Every agent answers every task once. A router then learns only what became of the answers that it chose. The tasks are
others than those on which the agents measured what they promise.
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
ORDERS = 5  # in which the tasks come
OUTCOMES = 200  # on which the answers' confidence is fitted, of each agent
ROUTERS: dict[str, Callable[[], Router]] = {"fixed rule": FixedRule, "UCB": UCB, "LinUCB": LinUCB}


def run(finished: FinishedRun, per_skill: int = PER_SKILL) -> dict[str, Any]:
    """All figures.

    solved        by who is asked: share of the tasks solved, per order of the tasks
    calibration   error of what agents promise in bids; of the confidence in their answers, as it is and fitted
    requests, curves      as of `figures.run`
    """
    tasks = held_out(finished.skills, per_skill, finished.recipe.tasks.held_out_seed + 1)
    answers = [answers_of(finished, number, tasks) for number in range(len(finished.agents))]
    right, confidence = (np.array(part) for part in zip(*answers, strict=True))  # [A, T] each
    skills = np.array([task.skill for task in tasks])
    able = {
        skill: [n for n, one in enumerate(finished.agents) if skill in one.skills]
        for skill in finished.skills
    }
    ability = {
        skill: right[able[skill]][:, skills == skill].mean(axis=1) for skill in able
    }  # of those who bid
    orders = [np.random.default_rng([seed, 8]).permutation(len(tasks)) for seed in range(ORDERS)]
    best = float(np.mean([ability[task.skill].max() for task in tasks]))
    lost = {
        name: [regret(make(), requests_of(finished, tasks, right, able, ability, order)) for order in orders]
        for name, make in ROUTERS.items()
    }
    solved = {
        "any agent": [float(right.mean())],
        "one agent for all": [float(right.mean(axis=1).max())],
        **{name: [best - float(one[-1]) / len(tasks) for one in curves] for name, curves in lost.items()},
        "the best agent of each skill": [best],
    }
    places = np.linspace(0, len(tasks) - 1, min(len(tasks), 100)).astype(int)
    return {
        "solved": solved,
        "calibration": _calibration(finished, tasks, right, confidence, orders),
        "requests": [int(place) + 1 for place in places],
        "curves": {name: np.mean(curves, axis=0)[places].tolist() for name, curves in lost.items()},
    }


def table(figures: dict[str, Any]) -> str:
    """What matters of them, as text."""
    lines = [f"{'router':30}{'tasks solved':>13}"]
    for name, shares in figures["solved"].items():
        lines.append(f"{name:30}{np.mean(shares):13.3f}")
    errors = ", ".join(f"{name} {error:.3f}" for name, error in figures["calibration"].items())
    return "\n".join([*lines, "", f"calibration error: {errors}"])


def answers_of(finished: FinishedRun, number: int, tasks: Sequence[Task]) -> tuple[np.ndarray, np.ndarray]:
    """One agent's greedy answers: (whether each is right, how sure the agent is), float64 [T] each."""
    generate = PolicyGeneration(finished.policy(finished.agents[number]), batch_size=256)
    right, confidence = np.zeros(len(tasks)), np.zeros(len(tasks))
    for name in finished.skills:
        skill = get_skill(name)
        places = [place for place, task in enumerate(tasks) if task.skill == name]
        prompts = [tasks[place].prompt for place in places]
        written = generate(prompts, max_new_tokens=skill.max_new_tokens, stop=skill.stop)
        for place, answer in zip(places, written, strict=True):
            right[place] = skill.verify(tasks[place], answer.text)
            confidence[place] = min(1.0, answer.confidence)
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
    """Who measured a skill bids on its tasks, and promises what it measured at the end of the run, or `promised`."""
    offers = {
        skill: tuple(
            Bid(
                agent.did,
                b"",
                Terms(agent.skills[skill] if promised is None else promised, 1.0, 0.0, 0.1 * SECONDS, 0.0),
            )
            for agent in (finished.agents[number] for number in numbers)
        )
        for skill, numbers in able.items()
    }
    wanted = {skill: Requirements((skill,)) for skill in finished.skills}
    return [
        Request(wanted[skill], offers[skill], ability[skill], right[able[skill], place])
        for place in order
        for skill in [tasks[place].skill]
    ]


def _calibration(
    finished: FinishedRun,
    tasks: Sequence[Task],
    right: np.ndarray,
    confidence: np.ndarray,
    orders: Sequence[np.ndarray],
) -> dict[str, float]:
    """Mean over agents and orders. The answers' confidence is fitted on the first OUTCOMES tasks of each order."""
    found = []
    for order, (agent, solved, sure) in product(
        orders, list(zip(finished.agents, right, confidence, strict=True))
    ):
        own = [place for place in order if tasks[place].skill in agent.skills]
        known = min(OUTCOMES, len(own) // 2)
        first, others = own[:known], own[known:]
        curve = fit([(float(sure[place]), bool(solved[place] == 1)) for place in first])
        promised = np.array([agent.skills[tasks[place].skill] for place in others])
        said = (promised, sure[others], calibrated(sure[others], curve))
        found.append([calibration_error(one, solved[others]) for one in said])
    return dict(zip(("bids", "answers", "answers, fitted"), np.mean(found, axis=0).tolist(), strict=True))
