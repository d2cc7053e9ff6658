"""An autonomous run inside a device's agent process. `clients/protocol/autonomy.py` describes the server's messages."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable

from flwr.app import ConfigRecord, RecordDict

from clients.agents.agent import Agent
from clients.autonomy.assignment import read_assignment
from clients.autonomy.loop import AgentLoop
from clients.autonomy.network import PeerNetwork
from clients.autonomy.tree_loop import TreeLoop
from clients.protocol.addressing import narrowed, recipients_in
from clients.protocol.autonomy import (
    CONFIRMED,
    FINAL,
    MANIFEST,
    OPERATOR,
    PROGRESS,
    RECORDS,
    REPORTS,
    REVOCATIONS,
    SECONDS,
    STOP,
    Progress,
)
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
from clients.transport.peer_to_peer import PeerToPeer
from symphony_fl.exchange.replication.packets import MAX_RECORDS, Record
from symphony_fl.exchange.replication.records import MemberLog, open_revocation, pack_records, unpack_records
from symphony_fl.identity.did_key import IdentityError, public_key_from_did
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.invitations import open_manifest


def accept_launch(agent: Agent, content: RecordDict) -> Assignment:
    """Accept a `launch` message's roster, and return the run's operator, deadline and membership records.

    Those stored by an earlier launch take precedence. Raises MessageError for an invalid field, or if a late joiner has
    no join record.
    """
    operator = config_value(content, OPERATOR, str)
    deadline = None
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
    assignment = read_assignment(agent.home.folder)
    if assignment is None:  # a late joiner must know its first round before its loop starts
        log = MemberLog(agent.exchange.session.run, operator, agent.recipe.agents, _read_records(content))
        assignment = Assignment(operator=operator, deadline=deadline, records=log.list_records())
    if agent.number >= agent.recipe.agents and not assignment.records:
        raise MessageError(f"{CONFIG}.{RECORDS}: must record the join of agent {agent.number}")
    return assignment


def _read_records(content: RecordDict) -> list[Record]:
    """Return the unverified join and revocation records in a message; empty if it has none."""
    has_records = RECORDS in content.config_records[CONFIG]
    return unpack_records(config_value(content, RECORDS, bytes)) if has_records else []


class AutonomousRun:
    """Connect an agent's loop to its peers and the server. Only `step`, `refresh` and `close` need the agent's thread.

    An invalid launch message, stop order or revocation raises `Refusal`.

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
        self._direct = direct
        self._known: object = None  # the addresses, keys and schedule last passed to `direct`
        self._update_peers()  # a peer delivers side messages as soon as it is connected
        self._network = PeerNetwork(self.loop, endpoint, wake)
        self._flushed = b""  # the inventory last sent to the peers
        self._server_contact: float | None = None

    def close(self) -> None:
        """Disconnect from the peers."""
        self._network.close()

    def refresh(self, content: RecordDict) -> None:
        """Apply a `launch` message's membership records and addresses, and verify and store its run manifest."""
        loop = self.loop
        self._server_contact = loop.clock()
        loop.publish()
        with loop.lock:
            loop.replicator.add_records(_read_records(content))
            if MANIFEST in content.config_records[CONFIG]:
                manifest = config_value(content, MANIFEST, bytes)
                open_manifest(manifest, loop.replicator.terms.run, loop.assignment.operator)
                loop.assignment.manifest = manifest
                loop.assignment.save(loop.folder)
        self._network.learn_addresses(unpack_address_book(content))

    def step(self, *, paused: bool = False) -> bool:
        """Merge received messages, train or evaluate if due, and send to the peers. Return whether either ran.

        A paused agent only merges and forwards.
        """
        loop = self.loop
        before = self.loop.agent.state.round
        self._update_peers()
        messages, names, metrics = self._direct.collect(loop.exchange.last_round + 1)
        loop.count(metrics)
        if messages:
            loop.merge(messages)
            loop.publish()
        if names:
            self._direct.forget(names)
        status = loop.replicator.status
        report = loop.step(paused=paused)
        if report is not None or loop.replicator.status != status or loop.inventory != self._flushed:
            self._flushed = loop.inventory
            self._network.flush()
        self._update_peers()
        if report is None:
            return False
        if loop.agent.state.round > before:
            self._send_side_messages(report)
        else:
            self._direct.evaluated()
        return True

    def stop(self, order: bytes) -> None:
        """End the run on the operator's signed order, and forward the order."""
        with self.loop.lock:
            self.loop.replicator.accept_stop(order)
            self.loop.announce(paused=self.loop.phase == "paused")
        self._network.flush()

    def revoke(self, order: bytes) -> tuple[int, int]:
        """Record and forward the operator's signed revocation, and return (agent id, first round without it).

        `order` is the output of `seal_revocation`.
        """
        recorded = self.loop.revoke(order)
        self._network.flush()
        return recorded

    def list_addresses(self) -> list[str]:
        """Return the addresses at which joiners reach this agent."""
        return list(self.loop.replicator.status.addresses)

    def describe(self) -> Progress:
        """Return the loop's phase, round, report backlog and peers, for the server and `symphony status`."""
        loop = self.loop
        backlog, dropped = self.loop.backlog.count()
        with loop.lock:
            contact = self._server_contact
            now = loop.clock()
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
                rejected=dict(loop.rejected),
                summary=loop.summary,
            )

    def answer_sync(self, content: RecordDict) -> RecordDict:
        """Apply a `sync` message's addresses, stop order, revocations and relayed packets, and build the reply.

        Reports that the server confirms are deleted. The reply has the next ones, the progress, and the packets for
        peers without a direct connection.
        """
        self._server_contact = self.loop.clock()
        self._network.learn_addresses(unpack_address_book(content))
        if STOP in content.config_records[CONFIG]:
            self.stop(config_value(content, STOP, bytes))
        self._apply_membership_changes(content)
        outbox = self._network.exchange_mail(unpack_envelopes(content, MAIL))
        reports = self.loop.backlog.collect(config_value(content, CONFIRMED, int))
        config = ConfigRecord({REPORTS: reports, ADDRESSES: self._direct.addresses()})
        with self.loop.lock:
            config[RECORDS] = pack_records(self.loop.replicator.log.list_records())
            config[PROGRESS] = self.describe().model_dump_json()
            if self.loop.final is not None:
                config[FINAL] = json.dumps(self.loop.final)
        return RecordDict({CONFIG: config, OUTBOX: pack_envelopes(outbox)})

    def _apply_membership_changes(self, content: RecordDict) -> None:
        """Merge the server's membership records, then apply its signed revocations of other, still active agents.

        Raises Refusal at the first invalid revocation.
        """
        config = content.config_records[CONFIG]
        orders = config_value(content, REVOCATIONS, list) if REVOCATIONS in config else []
        with self.loop.lock:
            log = self.loop.replicator.log
            self.loop.replicator.add_records(_read_records(content))
            for order in orders[:MAX_RECORDS]:
                member = open_revocation(bytes(order), log.run, log.operator)
                if member != self.loop.number and member not in log.schedule.removed:
                    self.loop.revoke(order)

    def _update_peers(self) -> None:
        """Refresh the direct transport's peers if the addresses, keys or membership have changed."""
        loop = self.loop
        peers = loop.assignment.addresses, dict(loop.agent.state.roster), loop.exchange.schedule
        if peers != self._known:
            self._known = peers
            self._direct.know(loop.assignment.addresses)

    def _send_side_messages(self, report: Report) -> None:
        """Send a round's shared tasks and ledger messages, but not its update, to directly connected neighbours."""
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
