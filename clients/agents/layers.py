"""The optional layers between an agent's exchange and its transport.

    update -> shared tasks -> ledger -> encryption -> transport

A round's outbox passes the layers in this order, and received messages pass them in reverse. Each layer removes the
messages that are its own. The order is the same under every strategy.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from clients.agents.agent_ledger import AgentLedger
from clients.agents.base_agent import BaseAgent
from clients.agents.task_sharing import TaskSharing, sort_mail
from clients.exchange.edge_encryption import EdgeEncryption
from clients.exchange.exchange import Exchange
from symphony_fl.learning.report import Attempt
from symphony_fl.learning.tasks.task_sharing import Proposal

Messages = Mapping[str, bytes]


class RoundWork(NamedTuple):
    """A round's tasks to share, each skill's mean reward and number of attempts, and the attempts."""

    round: int
    proposals: Sequence[Proposal]
    rewards: Mapping[str, tuple[float, int]]
    attempts: Sequence[Attempt] = ()


@dataclass
class Layer:
    """A layer that changes nothing. Subclasses override the events that concern them."""

    agent: BaseAgent

    def seal(self, outbox: Messages, work: RoundWork) -> Messages:
        """Return the round's outgoing messages by label, with this layer's own added or its encryption applied."""
        return outbox

    def open(self, mail: Messages, newest: int) -> Messages:
        """Decrypt the received messages or consume this layer's own, and return the rest by label.

        `newest` is the highest round that a sender can have finished.
        """
        return mail

    def record_merge(self, sender: int, round: int) -> None:
        """Note that the exchange merged an update."""

    def record_evaluation(self, metrics: Mapping[str, float], solved: str) -> None:
        """Note an evaluation's results. `solved` has a 1 or a 0 per held-out task."""

    def record_commit(self) -> None:
        """Note that the agent's state is on disk."""

    def close(self) -> None:
        """Close any open files."""


@dataclass
class TaskLayer(Layer):
    """Send the round's proposals along with its update, and queue the neighbours' for the next round."""

    sharing: TaskSharing
    exchange: Exchange

    def seal(self, outbox: Messages, work: RoundWork) -> Messages:
        """Return `outbox` with signed messages of the round's proposals added. An empty outbox stays empty."""
        if not outbox:
            return {}
        messages = self.sharing.seal(work.round, work.proposals) | self.sharing.seal_solutions(
            work.round, work.attempts
        )
        if messages:
            self.agent.metrics["letter_bytes"] = float(sum(map(len, messages.values())))
        return {**outbox, **messages}

    def open(self, mail: Messages, newest: int) -> Messages:
        """Queue the tasks that neighbours sent, and return the other messages. `newest` bounds the senders' rounds."""
        agent = self.agent
        envelopes, task_messages = sort_mail(mail)
        if task_messages:
            with agent.timed("letters"):
                senders = self.exchange.heeded(agent.state)
                agent.metrics |= self.sharing.open(agent.state, task_messages, senders, newest)
        return envelopes


@dataclass
class LedgerLayer(Layer):
    """Record contributions and evaluations, and gossip the records."""

    ledger: AgentLedger

    def seal(self, outbox: Messages, work: RoundWork) -> Messages:
        """Store the round's contribution record in the state, and return `outbox` with the ledger's messages added."""
        with self.agent.timed("ledger"):
            messages, metrics = self.ledger.seal(self.agent.state, work.round, outbox, work.rewards)
        self.agent.count(metrics)
        return {**outbox, **messages}

    def open(self, mail: Messages, newest: int) -> Messages:
        """Apply the ledger's messages, count those that it rejects, and return the other messages."""
        rest, rejections = self.ledger.open(self.agent.state, mail)
        self.agent.count(rejections)
        return rest

    def record_merge(self, sender: int, round: int) -> None:
        """Note for the ledger that the update of `sender` for `round` was merged."""
        self.ledger.merged(self.agent.state, sender, round)

    def record_evaluation(self, metrics: Mapping[str, float], solved: str) -> None:
        """Pass an evaluation's accuracies and per-task outcomes (1 or 0) to the ledger."""
        self.ledger.evaluated(self.agent.state, metrics, solved)

    def record_commit(self) -> None:
        """Append the committed round's contribution record to the ledger."""
        self.ledger.settle(self.agent.state)

    def close(self) -> None:
        self.ledger.close()


@dataclass
class EncryptionLayer(Layer):
    """Put each neighbour's messages into a sealed box."""

    encryption: EdgeEncryption

    def seal(self, outbox: Messages, work: RoundWork) -> Messages:
        """Return the outgoing messages, each encrypted for its recipient."""
        with self.agent.timed("encrypt"):
            boxes, metrics = self.encryption.seal(self.agent.state, outbox, work.round)
        self.agent.count(metrics)
        return boxes

    def open(self, mail: Messages, newest: int) -> Messages:
        """Return the decrypted messages, and count the rejected ones. `newest` bounds the senders' rounds."""
        with self.agent.timed("decrypt"):
            messages, rejections = self.encryption.open(self.agent.state, mail, newest)
        self.agent.count(rejections)
        return messages
