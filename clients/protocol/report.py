"""An agent's reply: a report, or an error."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from symphony_fl.errors import PublicError

MAX_SOLVED = 900_000  # more per-task outcomes would exceed `messages.MAX_DETAILS`; accuracies are still sent


class AgentError(PublicError, RuntimeError):
    """A request that the agent cannot fulfil."""


@dataclass
class Report:
    """An agent's report to the server.

    `averaged` holds the metrics that Flower's own strategies average, with the same names on every agent.
    `solved` has a 1 or a 0 for every held-out task.
    """

    averaged: dict[str, float]
    metrics: dict[str, float]
    adapter: str
    outbox: dict[str, bytes] = field(default_factory=dict)
    solved: str = ""

    def details(self) -> dict[str, Any]:
        """Return the metrics, adapter digest and per-task outcomes for JSON; outcomes over `MAX_SOLVED` are omitted."""
        solved = self.solved if len(self.solved) <= MAX_SOLVED else ""
        return {"metrics": self.metrics, "adapter": self.adapter, "solved": solved}
