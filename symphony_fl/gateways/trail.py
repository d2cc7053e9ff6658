"""Live progress of a request: the question, bids, chosen agents and answers of each step."""

from __future__ import annotations

from typing import Any

from symphony_fl.gateways.views import BidView, StepView, solved_fields
from symphony_fl.requests.execution import Draft, Event, Solved
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.society.actions import Awarded


class Trail:
    """An `execution.Follow` callback that tracks one request.

    Attributes
    ----------
    steps : the current step views. Other threads report events, so each view is replaced and never mutated.
    """

    def __init__(self, graph: TaskGraph) -> None:
        self.steps = [StepView(skill=step.skill, needs=sorted(step.needs)) for step in graph.steps]

    def __call__(self, number: int, event: Event) -> None:
        """Apply an event to the step with this index."""
        step = self.steps[number]
        self.steps[number] = step.model_copy(update=_compute_update(step, event))

    @property
    def asked(self) -> set[str]:
        """The did:keys of the agents that are working on the request."""
        return {bid.agent for step in self.steps if not step.answers for bid in step.bids if bid.chosen}


def _compute_update(step: StepView, event: Event) -> dict[str, Any]:
    """Return the fields of a step's view that an event changes: its question, bids or answers."""
    if isinstance(event, Solved):
        return solved_fields(event, {})
    if isinstance(event, Draft):
        return {}
    if not isinstance(event, Awarded):
        return {"question": event.question}
    before = [bid for bid in step.bids if bid.chosen]  # earlier winners that timed out
    bids = [
        BidView(
            agent=bid.provider,
            promises=bid.terms.confidence,
            asks=bid.terms.cost,
            chosen=rank < event.chosen,
        )
        for rank, bid in enumerate(event.bids)
    ]
    return {"bids": before + bids}
