"""An autonomous run inside a device's agent process. `clients/protocol/autonomy.py` describes the server's messages."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable

from flwr.app import ConfigRecord, RecordDict

from clients.agents.agent import Agent
from clients.autonomy.assignment import Assignment, read_assignment
from clients.autonomy.loop import AgentLoop
from clients.autonomy.network import PeerNetwork
from clients.autonomy.tree_loop import TreeLoop
from clients.protocol.addressing import narrowed, recipients_in
from clients.protocol.autonomy import CONFIRMED, FINAL, OPERATOR, PROGRESS, REPORTS, SECONDS, STOP, Progress
from clients.protocol.messages import (
    ADDRESSES,
    CONFIG,
    MAIL,
    OUTBOX,
    MessageError,
    config_value,
    pack_envelopes,
    unpack_address_book,
    unpack_envelopes,
    unpack_roster,
    unpack_rotations,
)
from clients.protocol.report import Report
from clients.transport.endpoint import Endpoint
from clients.transport.peer_to_peer import PeerToPeer
from symphony_fl.identity.did_key import IdentityError, public_key_from_did


def accept_launch(agent: Agent, content: RecordDict) -> Assignment:
    """Admit the roster of a launch message, and return the run's assignment. The first operator and deadline stand."""
    operator, deadline = config_value(content, OPERATOR, str), None
    try:
        public_key_from_did(operator)
    except IdentityError as error:
        raise MessageError(f"{CONFIG}.{OPERATOR}: {error}") from None
    if SECONDS in content.config_records[CONFIG]:
        deadline = time.time() + config_value(content, SECONDS, float)
        if not math.isfinite(deadline):
            raise MessageError(f"{CONFIG}.{SECONDS}: must be finite")
    agent.admit(
        unpack_roster(content), unpack_rotations(content), agent.exchange.newest_round(agent.state, None)
    )
    return read_assignment(agent.home.folder) or Assignment(operator=operator, deadline=deadline)


class AutonomousRun:
    """Connect an agent's loop to its peers and the server. Only `step`, `refresh` and `close` need the agent's thread.

    Parameters
    ----------
    direct : delivers shared tasks and ledger messages, which are best-effort, and serves requests
    wake : called from another thread when `step` has updates to merge
    """

    def __init__(
        self,
        agent: Agent,
        assignment: Assignment,
        endpoint: Endpoint,
        direct: PeerToPeer,
        wake: Callable[[], None],
    ) -> None:
        self.loop: AgentLoop = (TreeLoop if agent.recipe.aggregates else AgentLoop)(agent, assignment)
        self._network = PeerNetwork(self.loop, endpoint, wake)
        self._direct = direct
        self._addresses: dict[int, tuple[str, ...]] = {}  # as `direct` knows them
        self._server_contact: float | None = None

    def close(self) -> None:
        """Disconnect from the peers."""
        self._network.close()

    def refresh(self, content: RecordDict) -> None:
        """Apply the roster and addresses of a launch message."""
        self._server_contact = self.loop.clock()
        self.loop.publish()
        self._network.learn_addresses(unpack_address_book(content))
        self._addresses = {}

    def step(self, *, paused: bool = False) -> bool:
        """Advance the loop, and return whether it trained or evaluated. A paused agent only merges and forwards."""
        loop, before = self.loop, self.loop.agent.state.round
        if self._addresses != loop.assignment.addresses:
            self._addresses = loop.assignment.addresses
            self._direct.know(self._addresses)
        messages, names, metrics = self._direct.collect(loop.exchange.last_round + 1)
        loop.count(metrics)
        if messages:
            loop.merge(messages)
            loop.publish()
        if names:
            self._direct.forget(names)
        report = loop.step(paused=paused)
        self._network.flush()
        if report is None:
            return False
        if loop.agent.state.round > before:
            self._send_side_messages(report)
        else:
            self._direct.evaluated()
        return True

    def stop(self, order: bytes) -> None:
        """End the run on the operator's signed order, and forward the order. Raises Refusal."""
        with self.loop.lock:
            self.loop.replicator.accept_stop(order)
            self.loop.announce(paused=self.loop.phase == "paused")
        self._network.flush()

    def describe(self) -> Progress:
        """Return the run's current state."""
        loop, (backlog, dropped) = self.loop, self.loop.backlog.count()
        with loop.lock:
            contact, now = self._server_contact, loop.clock()
            return Progress(
                phase=loop.phase,
                round=loop.agent.state.round,
                ended_by=loop.ended_by,
                state=loop.inventory.hex(),
                backlog=backlog,
                dropped=dropped,
                missing=len(loop.replicator.list_missing(now)) + len(loop.replicator.received),
                server_seconds=None if contact is None else round(now - contact, 1),
                peers=self._network.describe_peers(),
            )

    def answer_sync(self, content: RecordDict) -> RecordDict:
        """Answer the server's `sync` message."""
        self._server_contact = self.loop.clock()
        self._network.learn_addresses(unpack_address_book(content))
        if STOP in content.config_records[CONFIG]:
            self.stop(config_value(content, STOP, bytes))
        outbox = self._network.exchange_mail(unpack_envelopes(content, MAIL))
        reports = self.loop.backlog.collect(config_value(content, CONFIRMED, int))
        config = ConfigRecord({REPORTS: reports, ADDRESSES: self._direct.addresses()})
        with self.loop.lock:
            config[PROGRESS] = self.describe().model_dump_json()
            if self.loop.final is not None:
                config[FINAL] = json.dumps(self.loop.final)
        return RecordDict({CONFIG: config, OUTBOX: pack_envelopes(outbox)})

    def _send_side_messages(self, report: Report) -> None:
        """Send a round's messages other than its update to the neighbours with a direct connection."""
        with self.loop.lock:
            peers = [
                peer
                for peer, progress in self._network.describe_peers().items()
                if progress.route == "direct"
            ]
        updates = self.loop.agent.state.held.values()
        outbox = {
            narrowed(label, recipients): data
            for label, data in report.outbox.items()
            if data not in updates and (recipients := recipients_in(label, peers))
        }
        if outbox:
            self._direct.send(self.loop.agent.state.round, outbox)
