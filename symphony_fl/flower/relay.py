"""The server's side of gossip: relay updates, bootstrap clients, and fetch a model on request.

The server merges nothing. For recovery it keeps a snapshot, which is the initial or the last fetched model, and a
mailbox of the updates since then. A new or restarted client receives both.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from logging import getLogger
from typing import Any, NamedTuple

from flwr.app import ArrayRecord, Message, MessageType, RecordDict
from flwr.serverapp import Grid

from symphony_fl.exchange.aggregation.tree import Tree, reduce_tree
from symphony_fl.exchange.topology import Topology
from symphony_fl.flower.arrays import ModelFormat
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.mailbox import Mailbox, compute_delays, weigh_packets
from symphony_fl.flower.protocol import (
    KEY,
    Delivery,
    Inputs,
    Packet,
    Reply,
    Request,
    Setup,
    decode_record,
    encode_record,
)
from symphony_fl.flower.settings import GossipSettings
from symphony_fl.flower.traffic import Traffic

logger = getLogger("flwr")

# A mailbox is replaced by a fresh model once it exceeds both bounds.
BACKLOG_MODELS, BACKLOG_ROUNDS = 4, 4
MISSING_MOD = "create the client with ClientApp(mods=[gossip_mod()])"


class Answer(NamedTuple):
    """A successful reply: the gossip part, and the app's own records."""

    reply: Reply
    content: RecordDict


class _Sent(NamedTuple):
    content: RecordDict
    action: Any
    mailbox: Mailbox


class _Sum(NamedTuple):
    packet: Packet
    nodes: tuple[int, ...]  # whose updates it contains


class Relay:
    """Mailboxes and traffic of one run."""

    def __init__(
        self,
        grid: Grid,
        settings: GossipSettings,
        model_format: ModelFormat,
        initial: ArrayRecord,
        get_topology: Callable[[int], Topology],
        num_rounds: int,
        timeout: float,
    ) -> None:
        self.traffic = Traffic()
        self.num_rounds = num_rounds
        self.has_updates = False
        self._grid, self._timeout, self._get_topology = grid, timeout, get_topology
        self._settings, self._format = settings, model_format
        self._setup = Setup(secrets.token_bytes(16), settings.model_dump_json(), model_format.specs)
        session = settings.build_session(self._setup.run, model_format.layout)
        self._max_reply = max(session.max_bytes + 2 * model_format.buffer_bytes, model_format.nbytes) + 8192
        model_format.read_record(initial)
        self._snapshot, self._snapshot_mailbox = initial, Mailbox()
        self._mailboxes: dict[int, Mailbox] = {}
        self._partitions: dict[int, int] = {}
        self._sent: dict[int, _Sent] = {}
        self._inputs: dict[int, Inputs] = {}  # of the relays that are being asked
        self._round = 0  # the last one whose updates were posted

    def address(self, contents: Mapping[int, RecordDict], action: str) -> list[Message]:
        """Build each node's message from the app's records and the node's mailbox."""
        if action != "fetch" and contents.keys() - self._mailboxes.keys():
            is_stale = self._settings.rule == "average" or self._snapshot_mailbox.nbytes > self._format.nbytes
            if is_stale and self._mailboxes and self._snapshot_mailbox.merged < self._round:
                self.fetch_model()
        self._sent = {}
        return [self._build_message(node, content, action) for node, content in contents.items()]

    def collect(self, replies: Iterable[Message], *, retry: bool = True) -> dict[int, Answer]:
        """Return the successful replies in partition order. A client that lost its state repeats its task."""
        sent, self._sent = self._sent, {}
        answers, lost, errors, action = {}, {}, [], ""
        for message in replies:
            node = message.metadata.src_node_id
            if node not in sent:
                continue
            content, action, mailbox = sent.pop(node)
            reply = self._read_reply(message, action)
            if reply is None:
                continue
            if reply.status == "invalid":
                errors.append(f"node {node}: {reply.error}")
                logger.warning("Skipping the reply of %s", errors[-1])
            elif reply.status == "lost":
                logger.info("Node %d has lost its state; sending it the model", node)
                self._mailboxes.pop(node, None)
                lost[node] = content
            else:
                mailbox.acknowledge(self._round)
                self._mailboxes[node], self._partitions[node] = mailbox, reply.partition
                records = {name: record for name, record in message.content.items() if name != KEY}
                answers[node] = Answer(reply, RecordDict(records))
        for node in sent:
            logger.warning("Node %d did not reply in time", node)
        self.traffic.nodes = len(self._partitions)
        if lost and retry:
            answers |= self._exchange(lost, action, retry=False)
        if errors and not answers and not self.has_updates:
            raise GossipError(errors[0])
        return {node: answers[node] for node in self._sort(answers)}

    def post(self, round: int, packets: Mapping[int, Packet]) -> None:
        """Put a round's updates into the mailboxes."""
        if self._settings.rule == "tree":
            self._post_result(round, packets)
        else:
            self._post_updates(round, packets)
        self._round = round
        self.has_updates |= bool(packets)
        self._mailboxes = {node: box for node, box in self._mailboxes.items() if not self._is_overfull(box)}

    def _post_result(self, round: int, packets: Mapping[int, Packet]) -> None:
        """Ask the nodes that replied to sum their updates, and post the result."""
        nodes = self._sort(weigh_packets(packets))
        if not nodes:
            return
        updates = {index: _Sum(packets[node], (node,)) for index, node in enumerate(nodes)}
        tree = Tree(len(nodes), self._settings.fan_in, round)
        if (reduced := reduce_tree(tree, updates, partial(self._request_sums, nodes))) is None:
            logger.warning("No node summed the updates of round %d", round)
            return
        packet, contributors = reduced[1]
        for mailbox in (self._snapshot_mailbox, *self._mailboxes.values()):
            mailbox.deliveries.append(Delivery(round, round, 1.0, packet))
        for node in self._mailboxes.keys() & contributors:
            self._mailboxes[node].deliveries.append(Delivery(round, round, 1.0, None))

    def _request_sums(
        self, nodes: Sequence[int], groups: Mapping[int, Mapping[int, _Sum]], is_result: bool
    ) -> dict[int, _Sum]:
        self._inputs = {
            nodes[relay]: Inputs(
                [one.packet for one in group.values() if len(one.nodes) == 1],
                [one.packet for one in group.values() if len(one.nodes) > 1],
                is_result,
            )
            for relay, group in groups.items()
        }
        answers = self._exchange({node: RecordDict() for node in self._inputs}, "sum", retry=False)
        self._inputs, sums = {}, {}
        for relay, group in groups.items():
            packet = answers[nodes[relay]].reply.packet if nodes[relay] in answers else None
            claimable = sum(one.packet.examples for one in group.values()) * (1 + 1e-9)
            if packet is not None and 0 < packet.examples <= claimable:
                sums[relay] = _Sum(packet, tuple(node for one in group.values() for node in one.nodes))
        return sums

    def _post_updates(self, round: int, packets: Mapping[int, Packet]) -> None:
        nodes = self._sort((self._mailboxes.keys() & set(self._grid.get_node_ids())) | packets.keys())
        topology = self._get_topology(len(nodes)) if len(nodes) > 1 else None

        def deliver(sender: int, node: int, weight: float, delay: int = 0) -> None:
            packet = None if node == sender else packets[sender]
            self._mailboxes[node].deliveries.append(
                Delivery(min(round + delay, self.num_rounds), round, weight, packet)
            )

        if self._settings.rule == "epidemic":
            for sender, weight in weigh_packets(packets).items():
                delays = compute_delays(topology, nodes, sender, round) if topology else {}
                for node in self._mailboxes:
                    deliver(sender, node, weight, delays.get(node, 0))
                self._snapshot_mailbox.deliveries.append(Delivery(round, round, weight, packets[sender]))
        else:
            for index, node in enumerate(nodes):
                row = topology.weights(index, round) if topology else {index: 1.0}
                mixing = {nodes[other]: weight for other, weight in row.items()}
                for sender, weight in weigh_packets(packets, mixing).items():
                    if node in self._mailboxes:
                        deliver(sender, node, weight)

    @property
    def needs_snapshot(self) -> bool:
        """Whether the updates since the last fetch exceed their bound."""
        return self._is_overfull(self._snapshot_mailbox)

    def fetch_model(self) -> ArrayRecord | None:
        """Return the merged model of the first client that replies, and make it the snapshot."""
        for node in self._list_donors():
            for answer in self._exchange({node: RecordDict()}, "fetch", retry=False).values():
                try:
                    model = self._format.read_bytes(answer.reply.model)
                except GossipError as error:
                    logger.warning("Skipping the model of node %d: %s", node, error)
                    continue
                self._snapshot = self._format.build_record(model, exact=True)
                self._snapshot_mailbox = Mailbox(self._round, list(self._mailboxes[node].deliveries))
                return self._format.build_record(model)
        logger.warning("No node returned its model after round %d", self._round)
        return None

    def _list_donors(self) -> Iterator[int]:
        """Yield the nodes that replied last, then those that can rebuild the model from the snapshot."""
        nodes = self._sort(self._grid.get_node_ids())
        tracked = [node for node in nodes if node in self._mailboxes]
        yield from sorted(tracked, key=lambda node: -self._mailboxes[node].merged)
        if self._settings.rule != "average":
            yield from (node for node in nodes if node not in self._mailboxes)

    def _exchange(self, contents: Mapping[int, RecordDict], action: str, *, retry: bool) -> dict[int, Answer]:
        replies = self._grid.send_and_receive(self.address(contents, action), timeout=self._timeout)
        return self.collect(replies, retry=retry)

    def _build_message(self, node: int, content: RecordDict, action: Any) -> Message:
        key = self._settings.arrayrecord_key
        records = RecordDict({name: record for name, record in content.items() if name != key})
        mailbox, setup = self._mailboxes.get(node), None
        if mailbox is None:
            source, setup = self._snapshot_mailbox, self._setup
            mailbox = Mailbox(source.merged, list(source.deliveries), secrets.token_bytes(8))
            records[key] = self._snapshot
            self.traffic.bootstrap += self._snapshot.count_bytes()
        due = [one for one in mailbox.deliveries if one.due <= self._round]
        request = Request(
            action, mailbox.epoch, mailbox.merged, self._round, due, setup, self._inputs.get(node)
        )
        records[KEY] = encode_record(request)
        self.traffic.received += records[KEY].count_bytes()
        self._sent[node] = _Sent(content, action, mailbox)
        # Flower calls mods only for registered handlers, and every app that has a model to fetch trains.
        message_type = MessageType.EVALUATE if action == "evaluate" else MessageType.TRAIN
        return Message(records, dst_node_id=node, message_type=message_type)

    def _read_reply(self, message: Message, action: str) -> Reply | None:
        node = message.metadata.src_node_id
        if message.has_error():
            reason = message.error.reason or ""
            hint = (
                f"; if the mod is missing, {MISSING_MOD}"
                if repr(self._settings.arrayrecord_key) in reason
                else ""
            )
            logger.warning("Received an error from node %d: %s%s", node, reason, hint)
            return None
        if KEY not in message.content:
            raise GossipError(f"node {node} replied without the gossip mod; {MISSING_MOD}")
        try:
            reply = decode_record(message.content, Reply, self._max_reply)
        except GossipError as error:
            return Reply("invalid", error=str(error))
        self.traffic.fetched += len(reply.model)
        self.traffic.sent += message.content[KEY].count_bytes() - len(reply.model)
        if reply.rejected:
            logger.warning("Node %d rejected %d invalid updates", node, reply.rejected)
        if reply.status == "ok" and action == "train" and reply.packet is None:
            return Reply("invalid", error="the train reply has no update")
        return reply

    def _is_overfull(self, mailbox: Mailbox) -> bool:
        is_old = self._round - mailbox.merged > BACKLOG_ROUNDS
        return is_old and mailbox.nbytes > BACKLOG_MODELS * self._format.nbytes

    def _sort(self, nodes: Iterable[int]) -> list[int]:
        """Order nodes by partition, because node ids are random."""
        return sorted(nodes, key=lambda node: (self._partitions.get(node, 0), node))
