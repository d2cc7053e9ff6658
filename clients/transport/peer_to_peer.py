"""Direct delivery between neighbours (`exchange.transport=iroh`), with the server's mailbox as fallback.

After a round, each neighbour gets its envelopes, or its sealed box, over QUIC (`endpoint.py`). Edges are independent:
messages that a neighbour accepts leave the outbox, and the rest go through the mailbox and are counted
(`fallback/...`). Received messages wait on disk (`inbox.py`). They are merged together with the mailbox delivery that
would have carried them, so with a round barrier both transports give identical results.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from logging import WARNING

from flwr.app import ConfigRecord, RecordDict
from flwr.common import log

from clients.agents.agent import Agent
from clients.home.inbox import INBOX_BYTES, Inbox, Name
from clients.protocol.addressing import mail_label, mail_order, narrowed, recipients_in
from clients.protocol.messages import ADDRESSES, unpack_address_book
from clients.transport.mailbox_only import MailboxOnly
from clients.transport.request_service import RequestService
from clients.transport.resource_checks import ResourceChecks
from symphony_fl.exchange.messages.direct_message import (
    DELIVERY_LIMIT,
    MAX_PIECES,
    Head,
    pack_direct_message,
    read_body,
    read_head,
)
from symphony_fl.mesh.endpoint import TIMED_OUT, UNREACHABLE, Endpoint
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.refusals import NoRoom, Oversized, Refusal, UnknownSender, WrongKind
from symphony_fl.society.actions import Work
from symphony_fl.storage.folders import write_atomically

RESTS = "rests"  # fallback reason while backing off from an unreachable agent
MOST_BYTES = DELIVERY_LIMIT - 16 * MAX_PIECES  # payload limit, excluding labels and lengths
MOST_SKIPPED = 8  # maximum backoff from an unreachable agent, in rounds


class PeerToPeer(MailboxOnly):
    """One agent's direct deliveries in one run.

    Parameters
    ----------
    agent : the opened agent
    endpoint : the device's endpoint, which serves this run from now on
    take : called on another thread with each request that the agent must answer (`requests`)
    """

    def __init__(self, agent: Agent, endpoint: Endpoint, take: Callable[[Work], None] | None = None) -> None:
        self._agent = agent
        self._endpoint = endpoint
        self._run = agent.exchange.session.run
        self._last_round = agent.exchange.last_round
        self._inbox = Inbox(agent.home.folder / "inbox")
        self._peers: dict[str, int] = {}  # admitted did:key -> agent; replaced, never mutated
        self._addresses: dict[int, tuple[str, ...]] = {}
        self._failures: dict[int, int] = {}  # consecutive failures
        self._skipped: dict[int, int] = {}  # rounds since the last attempt
        self._rejections: Counter[str] = Counter()
        self._checks = ResourceChecks(agent, endpoint) if agent.ledger is not None else None
        self.requests: RequestService | None = None
        if agent.recipe.requests:
            assert take is not None  # a device's agent process passes one
            self.requests = RequestService(agent, endpoint, take)
        self._path = agent.home.folder / "delivered.json"
        self._delivered: dict[int, list[int]] = self._read_delivered()
        self.know({})
        endpoint.serve(self)

    # --- receiving (the endpoint's thread calls the first five methods)

    def admits(self, did: str) -> bool:
        return did in self._peers

    def announced(self, did: str, head: bytes) -> int:
        return self._read_header(did, head)[1].size

    def deliver(self, did: str, head: bytes, body: bytes) -> None:
        sender, header = self._read_header(did, head)
        read_body(body)
        self._inbox.put(sender, header.round, body, self._compute_quota())

    def answer(self, did: str, question: bytes) -> bytes:
        if self._checks is None:
            raise WrongKind("received a resource challenge, but this run has no ledger")
        return self._checks.answer(did, question)

    def refused(self, error: Refusal) -> None:
        self._rejections[error.name] += 1

    def know(self, addresses: Mapping[int, tuple[str, ...]]) -> None:
        """Refresh the neighbours that may deliver, and record addresses by agent. A new address ends its backoff."""
        exchange = self._agent.exchange
        state = self._agent.state
        near = set(exchange.near(state))
        self._peers = {did: int(agent_id) for agent_id, did in state.roster.items() if did in near}
        for agent_id, peer_addresses in addresses.items():
            if self._addresses.get(agent_id) != peer_addresses:
                self._addresses[agent_id] = peer_addresses
                self._failures.pop(agent_id, None)
        if self.requests is not None:
            self.requests.know(self._addresses)

    def learn(self, content: RecordDict) -> None:
        self.know(unpack_address_book(content))

    def introduce(self) -> ConfigRecord:
        return ConfigRecord({ADDRESSES: self.addresses()})

    def gather(
        self, mail: dict[str, bytes], before: int
    ) -> tuple[dict[str, bytes], list[Name], dict[str, float]]:
        direct, names, metrics = self.collect(before)
        return together(mail, direct), names, metrics

    def evaluated(self) -> None:
        """Notify the request service of a new evaluation."""
        if self.requests is not None:
            self.requests.evaluated()

    def close(self) -> None:
        """Stop accepting deliveries and requests."""
        self._endpoint.serve(None)
        if self.requests is not None:
            self.requests.close()

    def collect(self, before: int) -> tuple[dict[str, bytes], list[Name], dict[str, float]]:
        """Read the pending deliveries of rounds below `before`.

        Return the envelopes by label, the names to `forget` once they are merged, and the metrics `direct/<agent>`
        (bytes received directly) and `refused/<error>`.
        """
        names = self._inbox.names(before)
        rejections = self._rejections
        self._rejections = Counter()
        counts: Counter[str] = Counter({f"refused/{name}": n for name, n in rejections.items()})
        envelopes: dict[str, bytes] = {}
        for sender, round in names:
            try:
                messages = read_body(self._inbox.body((sender, round)))
            except (Refusal, OSError) as error:
                log(
                    WARNING,
                    "cannot read the stored messages from agent %d for round %d: %s",
                    sender,
                    round,
                    error,
                )
                counts["refused/malformed"] += 1
                continue
            # Use indices that the mailbox does not, so that labels from the two routes cannot collide.
            envelopes |= {
                mail_label(sender, round, MAX_PIECES + index): data for index, data in enumerate(messages)
            }
            counts[f"direct/{sender}"] += sum(map(len, messages))
        return envelopes, names, {name: float(count) for name, count in counts.items()}

    def forget(self, names: Sequence[Name]) -> None:
        """Delete deliveries that have been merged and committed."""
        self._inbox.forget(names)

    # --- sending

    def addresses(self) -> str:
        """Return this agent's current addresses as JSON."""
        return json.dumps(self._endpoint.addresses())

    def send(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, float]:
        """Deliver a finished round's outbox to the neighbours over QUIC, persist the outcome and return metrics.

        A repeated call retries only the failed edges. With a ledger, one neighbour also gets a resource challenge.

        The metric `delivered` counts the edges that accepted, and `fallback/<reason>` the others.
        """
        self.know({})
        done = self._delivered.setdefault(round, [])
        addressed = {
            n: messages for n, messages in self._group_by_neighbour(round, outbox).items() if n not in done
        }
        outcomes: dict[int, str] = {}
        destinations: dict[int, Destination] = {}
        for agent_id, messages in addressed.items():
            if self._should_skip(agent_id):
                outcomes[agent_id] = RESTS
            elif sum(map(len, messages)) > MOST_BYTES or len(messages) > MAX_PIECES:
                outcomes[agent_id] = Oversized.name
            else:
                delivery = pack_direct_message(self._run, round, messages)
                did = self._agent.state.roster[str(agent_id)]
                destinations[agent_id] = Destination(did, self._addresses.get(agent_id, ()), delivery)
        if destinations:
            outcomes |= self._endpoint.hand_over(destinations)
        counts: Counter[str] = Counter()
        for agent_id, reason in sorted(outcomes.items()):
            if not reason:
                self._failures.pop(agent_id, None)
                done.append(agent_id)
                counts["delivered"] += 1
                continue
            if reason in (UNREACHABLE, TIMED_OUT):
                self._failures[agent_id] = self._failures.get(agent_id, 0) + 1
            counts[f"fallback/{reason}"] += 1
            log(
                WARNING,
                "round %d: relaying messages for agent %d through the server: %s",
                round,
                agent_id,
                reason,
            )
        self._write_delivered()
        if self._checks is not None:
            roster = self._agent.state.roster
            near = {roster[str(agent_id)]: self._addresses.get(agent_id, ()) for agent_id in addressed}
            self._checks.next(near)
        return {name: float(count) for name, count in counts.items()}

    def left(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the undelivered part of a round's outbox, readdressed for the mailbox; empty in autonomous runs."""
        if self._agent.recipe.autonomous:  # replication has its own fallback
            return {}
        neighbours = self._list_neighbours(round)
        done = self._delivered.get(round, [])
        rest: dict[str, bytes] = {}
        for label, data in outbox.items():
            waiting = [agent_id for agent_id in recipients_in(label, neighbours) if agent_id not in done]
            if waiting:
                rest[narrowed(label, waiting)] = data
        return rest

    def _list_neighbours(self, round: int) -> tuple[int, ...]:
        topology = self._agent.exchange.topology
        return () if topology is None else topology.neighbours(self._agent.number, round)

    def _group_by_neighbour(self, round: int, outbox: Mapping[str, bytes]) -> dict[int, list[bytes]]:
        """Group an outbox by neighbour, skipping neighbours whose key is not known yet."""
        neighbours = self._list_neighbours(round)
        messages: dict[int, list[bytes]] = {}
        for label, data in outbox.items():
            for agent_id in recipients_in(label, neighbours):
                if str(agent_id) in self._agent.state.roster:
                    messages.setdefault(agent_id, []).append(data)
        return messages

    def _should_skip(self, agent_id: int) -> bool:
        """Advance an unreachable agent's backoff, and return whether to skip it this round.

        After consecutive failures, it is skipped for 0, 1, 3, 7, 8, 8, ... rounds.
        """
        backoff = min(MOST_SKIPPED, 2 ** max(0, self._failures.get(agent_id, 0) - 1) - 1)
        if self._skipped.get(agent_id, 0) < backoff:
            self._skipped[agent_id] = self._skipped.get(agent_id, 0) + 1
            return True
        self._skipped.pop(agent_id, None)
        return False

    def _read_header(self, did: str, data: bytes) -> tuple[int, Head]:
        """Return a delivery's (sender, header). Raises Refusal if it is invalid, over quota or not a neighbour's.

        `data` is the serialized header, in the format of `read_head`, that the peer `did` sent.
        """
        sender = self._peers.get(did)
        if sender is None:  # the neighbours changed after the connection was admitted
            raise UnknownSender(f"{did} is not a neighbour of this agent")
        head = read_head(data, self._run, self._last_round)
        free_bytes = self._inbox.room(sender, head.round, self._compute_quota())
        if head.size > free_bytes:
            raise NoRoom(
                f"agent {sender}: the body has {head.size} bytes, but only {free_bytes} fit in the inbox"
            )
        return sender, head

    def _compute_quota(self) -> int:
        """Return each neighbour's equal share of the inbox, in bytes."""
        return INBOX_BYTES // max(1, len(self._peers))

    def _read_delivered(self) -> dict[int, list[int]]:
        """Load the agents that accepted each round's messages. If the file is unreadable, the mailbox resends them."""
        try:
            values = json.loads(self._path.read_text())
            return {int(round): [int(agent_id) for agent_id in done] for round, done in values.items()}
        except OSError, ValueError, AttributeError, TypeError:
            return {}

    def _write_delivered(self) -> None:
        """Persist which agents accepted each round's messages, for the rounds whose outboxes are still stored."""
        outboxes = self._agent.state.outbox
        self._delivered = {round: done for round, done in self._delivered.items() if round in outboxes}
        write_atomically(self._path, json.dumps(self._delivered).encode())


def together(mail: Mapping[str, bytes], direct: Mapping[str, bytes]) -> dict[str, bytes]:
    """Combine mailbox and direct messages in the mailbox's order, on which floating-point sums depend."""
    both = {**mail, **direct}
    return {label: both[label] for label in sorted(both, key=mail_order)}
