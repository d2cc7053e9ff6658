"""Metrics and bytes of an unchanged Flower strategy, counted as `GossipStrategy` counts its own."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from typing import Any

from flwr.app import Message, MetricRecord
from flwr.serverapp import Grid
from flwr.serverapp.strategy import Strategy

from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.traffic import RoundLogger, Stage, Traffic


class CountingGrid:
    """Counts the bytes of the arrays that pass through ``grid``. A node's first model is its bootstrap."""

    def __init__(self, grid: Grid) -> None:
        self.traffic = Traffic()
        self._grid = grid
        self._addressed: set[int] = set()
        self._replied: set[int] = set()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._grid, name)

    def send_and_receive(self, messages: Iterable[Message], *, timeout: float | None = None) -> list[Message]:
        """Forward the messages, and add the bytes of their arrays and those of the replies to `traffic`."""
        return self._count_replies(
            self._grid.send_and_receive(self._count_requests(messages), timeout=timeout)
        )

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        """Count and forward the messages, and return their ids."""
        return self._grid.push_messages(self._count_requests(messages))

    def pull_messages(self, message_ids: Iterable[str]) -> list[Message]:
        """Count and return the replies that have arrived."""
        return self._count_replies(self._grid.pull_messages(message_ids))

    def _count_requests(self, messages: Iterable[Message]) -> list[Message]:
        """Add the messages' bytes to `traffic`, and return them."""
        messages = list(messages)
        for message in messages:
            size = _count_bytes(message)
            node = message.metadata.dst_node_id
            if node in self._addressed:
                self.traffic.received += size
            elif size:
                self.traffic.bootstrap += size
                self._addressed.add(node)
        return messages

    def _count_replies(self, replies: Iterable[Message]) -> list[Message]:
        """Add the replies' bytes and nodes to `traffic`, and return them."""
        replies = list(replies)
        self._replied.update(reply.metadata.src_node_id for reply in replies if not reply.has_error())
        self.traffic.sent += sum(map(_count_bytes, replies))
        self.traffic.nodes = len(self._replied)
        return replies


def watch_strategy(strategy: Strategy, logger: RoundLogger) -> None:
    """Patch this instance's ``start`` to log its metrics and bytes to ``logger``; messages and results stay the same.

    Raises GossipError for a `GossipStrategy`, or a ``start`` without a parameter ``grid``.
    """
    start = strategy.start
    signature = inspect.signature(start)
    if hasattr(start, "opens_gossip"):
        raise GossipError("watch() is for other strategies; use GossipStrategy(logger=...) instead")
    if "grid" not in signature.parameters:
        raise GossipError(f"{type(strategy).__name__}.start() must name its grid parameter `grid`")

    def run(*args: Any, **kwargs: Any) -> Any:
        """Call the original ``start`` with a byte-counting grid, and log its settings, metrics and end."""
        call = signature.bind(*args, **kwargs)
        call.apply_defaults()
        values = call.arguments
        grid = values["grid"] = CountingGrid(values["grid"])

        def log_results(function: Callable[..., Any], stage: Stage) -> Callable[..., Any]:
            """Wrap an aggregation hook or ``evaluate_fn`` to log its metrics and the traffic so far under ``stage``."""

            def logged(server_round: int, *arguments: Any, **keywords: Any) -> Any:
                result = function(server_round, *arguments, **keywords)
                if isinstance(metrics := result[1] if stage == "train" else result, MetricRecord):
                    logger.log_round(server_round, stage, metrics, grid.traffic)
                return result

            return logged

        if values.get("evaluate_fn"):
            values["evaluate_fn"] = log_results(values["evaluate_fn"], "server")
        hooks = {
            "aggregate_train": strategy.aggregate_train,
            "aggregate_evaluate": strategy.aggregate_evaluate,
        }
        settings = {name: value for name, value in vars(strategy).items() if isinstance(value, int | float)}
        settings = {name: value for name, value in settings.items() if not name.startswith("_")}
        logger.start(
            {**settings, "strategy": type(strategy).__name__.lower(), "num_rounds": values.get("num_rounds")}
        )
        vars(strategy).update(
            aggregate_train=log_results(strategy.aggregate_train, "train"),
            aggregate_evaluate=log_results(strategy.aggregate_evaluate, "evaluate"),
        )
        failed = True
        try:
            result = start(*call.args, **call.kwargs)
            failed = False
            return result
        finally:
            vars(strategy).update(hooks)
            logger.finish(failed)

    vars(strategy)["start"] = run


def _count_bytes(message: Message) -> int:
    """Return the bytes of a message's ArrayRecords, without its configs and metrics."""
    return (
        sum(record.count_bytes() for record in message.content.array_records.values())
        if message.has_content()
        else 0
    )
