"""What requests and corrections teach a network: `symphony teach` beside the same run with the feedback discarded.

A short run of four agents; then 200 people ask for the four hardest skills, and correct what is wrong. What was said to
half of the agents is thrown away, so these can learn it from their neighbours' updates alone. No request is a held-out
task. Needs the extra `gateway`.
"""

from __future__ import annotations

import asyncio
import re
import tempfile
from pathlib import Path
from statistics import fmean, stdev

import numpy as np

from symphony_fl.api import Result
from symphony_fl.api import run as start_run
from symphony_fl.build.components import held_out_tasks
from symphony_fl.gateways.app import parts_of
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.feedback.store import FILE
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.request import Request
from symphony_fl.serving.finished_run import FinishedRun, teaching_of
from symphony_fl.toy.symbolic import question_of

WORDS = {
    "swap": "swap neighbouring letters of {}",
    "max": "the largest digit of {}",
    "add": "{} plus {}",
    "subtract": "{} minus {}",
}
REQUESTS, SEEDS = 200, (0, 1, 2)
FIRST = ("rounds=4", "tasks.evaluate_every=4")
AFTERWARDS = ("rounds=3", "learner.steps=2", "tasks.evaluate_every=3")
TAUGHT = 2  # agents that keep what was said to them


def run(seeds: tuple[int, ...] = SEEDS) -> dict[str, object]:
    """Gains in points on the requested skills, per seed and over all, of those that were told and of the others."""
    with tempfile.TemporaryDirectory(prefix="symphony-teaching-") as folder:
        rows = [_pair(seed, Path(folder) / str(seed)) for seed in seeds]
    gains = {key: [row["taught"][key] - row["discarded"][key] for row in rows] for key in rows[0]["taught"]}
    summary = {
        key: {
            "mean": 100 * fmean(values),
            "standard deviation": 100 * stdev(values) if len(values) > 1 else None,
        }
        for key, values in gains.items()
    }
    return {"requests": REQUESTS, "seeds": list(seeds), "gain in points": summary, "runs": rows}


def _pair(seed: int, folder: Path) -> dict[str, dict[str, float]]:
    """Accuracy before, and after each of the two ways to go on."""
    first = start_run(
        "given_tasks", FIRST, seed=seed, in_process=True, folder=folder / "first", progress=None
    )
    parts = parts_of(first.folder)
    asyncio.run(_ask(parts, seed))
    for agent in parts.run.agents[TAUGHT:]:
        (agent.home / FILE).unlink(missing_ok=True)
    found = {"before": _accuracy(first)}
    for name, more in (
        ("taught", teaching_of(first.folder)),
        ("discarded", [f"adapter.start={first.folder}"]),
    ):
        place = folder / name
        went_on = start_run(
            "given_tasks", [*AFTERWARDS, *more], seed=seed, in_process=True, folder=place, progress=None
        )
        found[name] = _accuracy(went_on)
    return found


async def _ask(parts: Parts, seed: int) -> None:
    """All requests, one after the other; each wrong answer is corrected."""
    known = {task.prompt for task in held_out_tasks(parts.run.recipe)}
    rng = np.random.default_rng([seed, REQUESTS])
    for number in range(REQUESTS):
        text = _wording(_fresh(list(WORDS)[number % len(WORDS)], known, rng))
        entry = await parts.desk.take("", Request(text, answers=len(parts.run.agents), consent=True))
        ended = await parts.desk.finished(entry)
        for step in view_of(ended).steps:
            task = requested_task(get_skill(step.skill), step.question)
            for answer in step.answers if task else ():
                if task and answer.reward != 1:
                    author = parts.access.did
                    parts.judging.score(author, "requester", ended, answer.id, 0.0, correction=task.answer)


def _fresh(skill: str, known: set[str], rng: np.random.Generator) -> Task:
    """A task that is not held out."""
    while (task := get_skill(skill).generate(rng)).prompt in known:
        pass
    return task


def _wording(task: Task) -> str:
    return WORDS[task.skill].format(*re.findall(r"\w+", question_of(task)))


def _accuracy(result: Result) -> dict[str, float]:
    """On held-out tasks of the requested skills: of agents that were told, of the others; and of all other skills."""
    agents = [agent.skills for agent in FinishedRun(result.folder).agents]

    def mean(some: list[dict[str, float]], *, requested: bool) -> float:
        return fmean(
            score for agent in some for skill, score in agent.items() if (skill in WORDS) is requested
        )

    return {
        "told": mean(agents[:TAUGHT], requested=True),
        "not told": mean(agents[TAUGHT:], requested=True),
        "other skills": mean(agents, requested=False),
    }
