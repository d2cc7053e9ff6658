"""A request is followed while it is answered: what was asked, who bid, who was chosen, who answered."""

from __future__ import annotations

from typing import Any

from symphony_fl.gateways.views import BidView, StepView, solved_fields
from symphony_fl.requests.execution import Draft, Event, Solved
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.society.actions import Awarded


class Trail:
    """`execution.Follow` of one request.

    Attributes
    ----------
    steps : as they are by now. Other threads tell of them, so each is replaced and never changed.
    """

    def __init__(self, graph: TaskGraph) -> None:
        self.steps = [StepView(skill=step.skill, needs=sorted(step.needs)) for step in graph.steps]

    def __call__(self, number: int, event: Event) -> None:
        """Something happened to that step."""
        step = self.steps[number]
        self.steps[number] = step.model_copy(update=_change(step, event))

    @property
    def asked(self) -> set[str]:
        """did:keys of agents that are at work on it."""
        return {bid.agent for step in self.steps if not step.answers for bid in step.bids if bid.chosen}


def _change(step: StepView, event: Event) -> dict[str, Any]:
    if isinstance(event, Solved):
        return solved_fields(event, {})
    if isinstance(event, Draft):
        return {}
    if not isinstance(event, Awarded):
        return {"question": event.question}
    before = [bid for bid in step.bids if bid.chosen]  # of agents that did not answer in time
    bids = [
        BidView(
            agent=bid.provider,
            promises=bid.terms.confidence,
            asks=bid.terms.cost,
            chosen=place < event.chosen,
        )
        for place, bid in enumerate(event.bids)
    ]
    return {"bids": before + bids}
