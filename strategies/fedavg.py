"""Federated averaging (McMahan et al., arXiv 1602.05629): Flower's own FedAvg on the same adapters, the baseline.

The algorithm is unchanged. Two things are added: messages go to the recipe's agents only, and replies and bytes are
recorded as in every other strategy. Bytes sent and received are those of training; the copies of the global adapter
that Flower sends out for evaluation are counted under `bytes/flower` only. With
`dtype="bfloat16"`, adapters are rounded for transport in both directions and averaged in float32.
"""

from __future__ import annotations

from collections.abc import Iterable

from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord
from flwr.serverapp import Grid
from flwr.serverapp.strategy import FedAvg

from clients.protocol.messages import ARRAYS, array_bytes, pack_adapter, unpack_adapter
from strategies.recorder import Recorder
from strategies.roster import Roster


class RecordedFedAvg(FedAvg):
    """Flower's FedAvg over all agents of the roster, with its traffic and reports recorded."""

    def __init__(self, roster: Roster, recorder: Recorder, dtype: str = "float32") -> None:
        agents = roster.agents
        super().__init__(min_train_nodes=agents, min_evaluate_nodes=agents, min_available_nodes=agents)
        self.roster = roster
        self.recorder = recorder
        self.dtype = dtype

    def configure_train(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Build FedAvg's messages for the roster's agents, and count their bytes. Raises RunStopped after a stop."""
        self.recorder.stopping.begin_round(server_round)
        arrays = self._convert(arrays, self.dtype)
        messages = self._select_for_members(super().configure_train(server_round, arrays, config, grid))
        for agent, _ in messages:
            self.recorder.received(agent, array_bytes(arrays))
        return [message for _, message in messages]

    def aggregate_train(
        self, server_round: int, replies: Iterable[Message]
    ) -> tuple[ArrayRecord | None, MetricRecord | None]:
        """Record the agents' reports and bytes, and average the valid replies in agent order."""
        recorded = []
        for reply in replies:
            agent = self.roster.agent_of(reply.metadata.src_node_id)
            if agent is not None and self.recorder.report("train", server_round, agent, reply):
                self.recorder.sent(agent, array_bytes(reply.content.array_records[ARRAYS]))
                reply.content[ARRAYS] = self._convert(reply.content.array_records[ARRAYS], "float32")
                recorded.append((agent, reply))
        # Floating-point sums depend on the order of terms; the order of arrival must not.
        ordered = [reply for _, reply in sorted(recorded, key=lambda pair: pair[0])]
        aggregated = super().aggregate_train(server_round, ordered)
        self.recorder.finish_training(server_round)
        if not self.recorder.evaluates(server_round):
            self.recorder.round_finished(server_round)
        return aggregated

    def configure_evaluate(
        self, server_round: int, arrays: ArrayRecord, config: ConfigRecord, grid: Grid
    ) -> Iterable[Message]:
        """Build FedAvg's evaluation messages for the roster's agents; none unless the round is evaluated."""
        if not self.recorder.evaluates(server_round):
            return []
        arrays = self._convert(arrays, self.dtype)
        messages = self._select_for_members(super().configure_evaluate(server_round, arrays, config, grid))
        return [message for _, message in messages]

    def aggregate_evaluate(self, server_round: int, replies: Iterable[Message]) -> MetricRecord | None:
        """Record the agents' evaluations, and return FedAvg's average of their metrics."""
        replies = list(replies)
        for reply in replies:
            agent = self.roster.agent_of(reply.metadata.src_node_id)
            if agent is not None:
                self.recorder.report("evaluate", server_round, agent, reply)
        aggregated = super().aggregate_evaluate(server_round, replies)
        if self.recorder.evaluates(server_round):
            self.recorder.round_finished(server_round)
        return aggregated

    def _convert(self, arrays: ArrayRecord, dtype: str) -> ArrayRecord:
        """Repack the adapter as `dtype`, unless the run transports float32, which needs no conversion."""
        return arrays if self.dtype == "float32" else pack_adapter(unpack_adapter(arrays), dtype)

    def _select_for_members(self, messages: Iterable[Message]) -> list[tuple[int, Message]]:
        """Return (agent, message) for the messages to the roster's members, not spare nodes, and count their bytes."""
        addressed = [(self.roster.agent_of(message.metadata.dst_node_id), message) for message in messages]
        members = [(agent, message) for agent, message in addressed if agent is not None]
        for agent, message in members:
            self.recorder.message(agent, message)
        return members
