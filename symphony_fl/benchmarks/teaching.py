"""The gain from requests and corrections: `symphony teach` against the same run with the feedback discarded.

After a short run of four agents, a simulated requester sends 200 requests for the four hardest skills and
corrects the wrong answers. No request is a held-out task. Needs the extra `gateway`.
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
from symphony_fl.gateways.judging import find_answer
from symphony_fl.gateways.store import Opinion
from symphony_fl.gateways.views import view_of
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.request import Request
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.teaching import teaching_of
from symphony_fl.toy.symbolic import question_of

WORDS = {
    "swap": "swap neighbouring letters of {}",
    "max": "the largest digit of {}",
    "add": "{} plus {}",
    "subtract": "{} minus {}",
}
REQUESTS = 200
SEEDS = (0, 1, 2)
FIRST = ("rounds=4", "tasks.evaluate_every=4")


def run(seeds: tuple[int, ...] = SEEDS) -> dict[str, object]:
    """Measure the accuracy that training on a simulated requester's corrections gains over discarding them.

    Returns each seed's accuracies (`runs`), and the gain's mean and standard deviation in percentage points for each
    group of `_measure_accuracy`.
    """
    with tempfile.TemporaryDirectory(prefix="symphony-teaching-") as folder:
        rows = [_run_seed(seed, Path(folder) / str(seed)) for seed in seeds]
    gains = {key: [row["taught"][key] - row["discarded"][key] for row in rows] for key in rows[0]["taught"]}
    summary = {
        key: {
            "mean": 100 * fmean(values),
            "standard deviation": 100 * stdev(values) if len(values) > 1 else None,
        }
        for key, values in gains.items()
    }
    return {"requests": REQUESTS, "seeds": list(seeds), "gain in points": summary, "runs": rows}


def _run_seed(seed: int, folder: Path) -> dict[str, dict[str, float]]:
    """Train, collect simulated corrections, and continue with and without them, in new runs under `folder`.

    Returns the `_measure_accuracy` of the three runs as `before`, `taught` and `discarded`.
    """
    first = start_run(
        "given_tasks", FIRST, seed=seed, in_process=True, folder=folder / "first", progress=None
    )
    parts = parts_of(first.folder)
    asyncio.run(_send_requests(parts, seed))
    accuracies = {"before": _measure_accuracy(first, parts)}
    for name, overrides in (
        ("taught", teaching_of(first.folder)),
        ("discarded", [f"adapter.start={first.folder}"]),
    ):
        run_folder = folder / name
        continued = start_run(
            "given_tasks",
            overrides,
            seed=seed,
            in_process=True,
            folder=run_folder,
            progress=None,
        )
        accuracies[name] = _measure_accuracy(continued, parts)
    return accuracies


async def _send_requests(parts: Parts, seed: int) -> None:
    """Send `REQUESTS` requests in turn through the gateway's `parts`, and store a correction of each wrong answer."""
    held_out = {task.prompt for task in held_out_tasks(parts.run.recipe)}
    rng = np.random.default_rng([seed, REQUESTS])
    for index in range(REQUESTS):
        text = _phrase_request(_sample_task(list(WORDS)[index % len(WORDS)], held_out, rng))
        entry = await parts.desk.take(
            parts.access.did, Request(text, answers=len(parts.run.agents), consent=True)
        )
        ended = await parts.desk.finished(entry)
        for step in view_of(ended).steps:
            task = requested_task(get_skill(step.skill), step.question)
            for answer in step.answers if task else ():
                if task and answer.reward != 1:
                    parts.judging.record_opinion(ended, answer.id, Opinion(0.0, task.answer))


def _sample_task(skill: str, held_out: set[str], rng: np.random.Generator) -> Task:
    """Sample a task that is not held out."""
    while (task := get_skill(skill).generate(rng)).prompt in held_out:
        pass
    return task


def _phrase_request(task: Task) -> str:
    """Return a task as a request in plain words, such as "3 plus 4"."""
    return WORDS[task.skill].format(*re.findall(r"\w+", question_of(task)))


async def _repeat_corrected(parts: Parts, corrected: Parts) -> float:
    """Return the share of the corrections in the gateway `corrected` that another gateway now gives as its answer."""
    corrections = corrected.store.list_corrections(corrected.access.did, REQUESTS)
    return fmean(
        [
            await parts.desk.repeat(entry, find_answer(entry, answer)[0]) == right
            for entry, answer, right in corrections
        ]
    )


def _measure_accuracy(result: Result, corrected: Parts) -> dict[str, float]:
    """Return a run's accuracy on the corrected requests, and on held-out tasks of their skills and of the others."""
    agents = [agent.skills for agent in FinishedRun(result.folder).agents]
    scores = [pair for skills in agents for pair in skills.items()]
    return {
        "corrected requests": asyncio.run(_repeat_corrected(parts_of(result.folder), corrected)),
        "requested skills": fmean(score for skill, score in scores if skill in WORDS),
        "other skills": fmean(score for skill, score in scores if skill not in WORDS),
    }
