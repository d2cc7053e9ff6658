"""Byte counters of a run, and the protocol of its logger."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, Protocol

from flwr.app import MetricRecord

Stage = Literal["train", "evaluate", "server"]


@dataclass
class Traffic:
    """Cumulative bytes over all nodes, without the app's own configs and metrics or Flower's framing.

    Attributes
    ----------
    sent, received : updates and control data, from and to the clients; also a model that replaces larger updates.
    bootstrap : models sent to new or restarted clients.
    fetched : models that the server requested, under ``average``.
    nodes : the number of nodes that have replied.
    """

    sent: int = 0
    received: int = 0
    bootstrap: int = 0
    fetched: int = 0
    nodes: int = 0


class RoundLogger(Protocol):
    """A destination for the metrics of a run."""

    def start(self, parameters: dict[str, object]) -> None:
        """Begin a run. `parameters` holds the strategy's name and settings, not model weights."""
        ...

    def log_round(self, server_round: int, stage: Stage, metrics: MetricRecord, traffic: Traffic) -> None:
        """Record the metrics of one stage of a round, and the cumulative bytes so far.

        The stage "server" is the evaluation by ``evaluate_fn``.
        """
        ...

    def finish(self, failed: bool) -> None:
        """End the run. `failed` is True if it ended with an exception."""
        ...
