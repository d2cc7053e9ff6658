"""Answers as they are kept, whatever agents wrote: for pages and judges."""

from __future__ import annotations

import time
from contextlib import closing

from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.store import COMPLETED, Entry
from symphony_fl.gateways.views import AnswerView, BidView, StepView
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.requests.request import Request


def answered(parts: Parts, number: int, texts: tuple[str, str], author: str = "") -> Entry:
    """A completed request to both agents that judges may see. number: makes its ids."""
    answers = [
        AnswerView(
            id=f"{number:031x}{place}", text=text, agent=agent.did, adapter="", confidence=0.5, reward=None
        )
        for place, (text, agent) in enumerate(zip(texts, parts.run.agents, strict=True))
    ]
    bids = [BidView(agent=agent.did, promises=0.5, asks=1.0, chosen=True) for agent in parts.run.agents]
    step = StepView(
        skill="reverse", question="abc", bids=bids, answers=answers, elected=answers[0].id, share=0.5
    )
    outcome = {"steps": [step.model_dump()], "answer": texts[0]}
    request = Request(texts[1], consent=True)
    entry = Entry(f"{number:032x}", author or parts.access.did, COMPLETED, time.time(), request, (), outcome)
    parts.store.add(entry)
    parts.store.show(entry, [answer.id for answer in answers])
    return entry


def list_feedback(parts, giver):
    """Return what all agents have stored of one author's feedback."""
    contents = []
    for agent in parts.run.agents:
        with closing(FeedbackStore(agent.home / FILE)) as store:
            contents += [record.content for record in store if record.provenance.giver == giver]
    return contents
