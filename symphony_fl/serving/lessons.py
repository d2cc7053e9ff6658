"""Feedback records from other agents' answers to an agent's own requests."""

from __future__ import annotations

from symphony_fl.learning.feedback.contents import Content, Demonstration, Reward
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.execution import Solved
from symphony_fl.requests.orchestrator import Response


def lessons(response: Response, giver: str, now: int) -> list[Record]:
    """Convert a response into feedback records: a reward for each verifiable answer, and demonstrations.

    A step gets a demonstration of its correct answer if any agent's answer to it was wrong.

    Parameters
    ----------
    giver : did:key of the requester. The records stay with it.
    now : seconds since 1970.
    """
    records = []
    for outcome in response.outcomes:
        if not isinstance(outcome, Solved):
            continue
        task = requested_task(get_skill(outcome.step.skill), outcome.question)
        if task is None or not task.answer:
            continue
        rewards = [response.rewards[answer.award] for answer in outcome.answers]
        contents: list[Content] = [
            Reward(task.prompt, answer.text, value)
            for answer, value in zip(outcome.answers, rewards, strict=True)
            if answer.text
        ]
        if min(rewards) < 1:
            contents.append(Demonstration(task.prompt, task.answer))
        provenance = Provenance(giver, "requester", now, outcome.step.skill)
        records += [Record(content, provenance) for content in contents]
    return records
