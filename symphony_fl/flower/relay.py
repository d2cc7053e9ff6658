"""The server's side of gossip: route and weight updates, and bootstrap clients from a snapshot.

A new or restarted client receives the snapshot. So does one whose pending updates are larger than a model.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from logging import getLogger
from typing import Any, NamedTuple

from flwr.app import ArrayRecord, Message, MessageType, Metadata, RecordDict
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
    encode_reports,
)
from symphony_fl.flower.settings import GossipSettings
from symphony_fl.flower.snapshot import Snapshot
from symphony_fl.flower.traffic import Traffic
from symphony_fl.flower.unsupported import explain_failure
from symphony_fl.refusals import Refusal

logger = getLogger("flwr")

# Where a model would skip the topology's delays, it replaces a mailbox only beyond both bounds.
BACKLOG_MODELS = 4
BACKLOG_ROUNDS = 4
MISSING_MOD = "create the client with ClientApp(mods=[gossip_mod()])"


class Answer(NamedTuple):
    """A successful reply: the gossip part, and the app's own records."""

    reply: Reply
    content: RecordDict


class Sent(NamedTuple):
    """A request that awaits its reply: the app's records, the action and the node's mailbox."""

    content: RecordDict
    action: Any
    mailbox: Mailbox


class _Sum(NamedTuple):
    packet: Packet
    nodes: tuple[int, ...]  # whose updates it contains


class Relay:
    """Mailboxes and traffic of one run.

    Attributes
    ----------
    round : the last round whose updates were posted.
    templates : by action, the metadata of the app's messages, whose type, group and lifetime the relay's copy.
    """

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
        self._grid = grid
        self._timeout = timeout
        self._get_topology = get_topology
        self._settings = settings
        self._format = model_format
        self._setup = Setup(secrets.token_bytes(16), settings.model_dump_json(), model_format.specs)
        session = settings.build_session(self._setup.run, model_format.layout)
        self._max_reply = max(session.max_bytes + 2 * model_format.buffer_bytes, model_format.nbytes) + 8192
        self._snapshot = Snapshot(self._setup, initial)
        self._snapshot_bytes = self._snapshot.record.count_bytes() + len(
            encode_record(self._setup)["data"].data
        )
        self.templates: dict[str, Metadata] = {}
        self._has_delays = settings.rule == "average"
        self._superseded: set[int] = set()  # nodes that get a model although they have not lost theirs
        self._mailboxes: dict[int, Mailbox] = {}
        self._partitions: dict[int, int] = {}
        self._sent: dict[int, Sent] = {}
        self._inputs: dict[int, Inputs] = {}  # of the relays that are being asked
        self._round = 0

    @property
    def round(self) -> int:
        """The last round whose updates were posted to the mailboxes; 0 before the first."""
        return self._round

    def address(self, contents: Mapping[int, RecordDict], action: str) -> list[Message]:
        """Build each node's message for ``action``: the app's records, with pending updates instead of the model.

        A node without a mailbox gets the whole model, which may first be fetched from another node. The messages are
        remembered for `collect`.
        """
        has_newcomers = action != "fetch" and contents.keys() - self._mailboxes.keys()
        if has_newcomers and self._mailboxes and self.needs_snapshot:
            self.fetch_model()
        self._sent = {}
        return [self._build_message(node, content, action) for node, content in contents.items()]

    def take_sent(self) -> dict[int, Sent]:
        """Return and forget the requests of the last `address` by node, for a later `collect`."""
        sent = self._sent
        self._sent = {}
        return sent

    def collect(
        self,
        replies: Iterable[Message],
        *,
        retry: bool = True,
        sent: Mapping[int, Sent] | None = None,
        is_partial: bool = False,
    ) -> dict[int, Answer]:
        """Return the successful replies to the last `address` by node, in partition order, and clear merged updates.

        With ``retry``, a client that lost its state gets the model and repeats its task. Failures are logged; if no
        reply is usable before the run's first update, an invalid one raises GossipError, unless ``is_partial`` says
        that there are other replies. ``sent`` names other requests than the last, from `take_sent`.
        """
        sent = self.take_sent() if sent is None else dict(sent)
        answers = {}
        lost = {}
        errors = []
        action = ""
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
                self._superseded.discard(node)
                lost[node] = content
            else:
                mailbox.acknowledge(self._round)
                self._mailboxes[node] = mailbox
                self._partitions[node] = reply.partition
                records = {name: record for name, record in message.content.items() if name != KEY}
                answers[node] = Answer(reply, RecordDict(records))
        for node in sent:
            logger.warning("Node %d did not reply in time", node)
        self.traffic.nodes = len(self._partitions)
        if lost and retry:
            answers |= self._exchange(lost, action, retry=False)
        if errors and not (answers or self.has_updates or is_partial):
            raise GossipError(errors[0])
        return {node: answers[node] for node in self._sort(answers)}

    def post(self, round: int, packets: Mapping[int, Packet]) -> None:
        """End a round: queue its updates, given by sender, for delivery. Under ``tree``, clients sum them first.

        A node whose backlog has grown too large will get the whole model instead.
        """
        if self._settings.rule == "tree":
            self._post_result(round, packets)
        else:
            self._post_updates(round, packets)
        self._round = round
        self.has_updates |= bool(packets)
        self._supersede([node for node, box in self._mailboxes.items() if self._is_overfull(box)])

    def replace_model(self, arrays: ArrayRecord) -> None:
        """Replace the server's model and drop all pending updates, so that every client next downloads these arrays."""
        self._snapshot.replace(self._format.read_record(arrays), self._round)
        self._supersede(list(self._mailboxes))

    def preview_update(self, packet: Packet) -> ArrayRecord | None:
        """Return the server's model with one update of the next round applied, changing nothing; None if invalid."""
        try:
            return self._format.build_record(self._snapshot.peer.preview_update(packet, self._round + 1))
        except (Refusal, GossipError) as error:
            logger.warning("Skipping an invalid update: %s", error)
            return None

    def _supersede(self, nodes: Sequence[int]) -> None:
        """Drop these nodes' mailboxes, so that their next message carries the whole model."""
        self._superseded.update(nodes)
        for node in nodes:
            del self._mailboxes[node]

    def _post_result(self, round: int, packets: Mapping[int, Packet]) -> None:
        """Have the senders sum their updates along a tree, then merge the result and queue it for every node.

        If there is no result, the round ends without a change.
        """
        nodes = self._sort(weigh_packets(packets))
        if not nodes:
            self._snapshot.merge(round, [])
            return
        updates = {index: _Sum(packets[node], (node,)) for index, node in enumerate(nodes)}
        tree = Tree(len(nodes), self._settings.fan_in, round)
        if (reduced := reduce_tree(tree, updates, partial(self._request_sums, nodes))) is None:
            logger.warning("No node summed the updates of round %d", round)
            self._snapshot.merge(round, [])
            return
        packet, contributors = reduced[1]
        self._snapshot.merge(round, [Delivery(round, round, 1.0, packet)])
        for mailbox in self._mailboxes.values():
            mailbox.deliveries.append(Delivery(round, round, 1.0, packet))
        for node in self._mailboxes.keys() & contributors:
            self._mailboxes[node].deliveries.append(Delivery(round, round, 1.0, None))

    def _request_sums(
        self, nodes: Sequence[int], groups: Mapping[int, Mapping[int, _Sum]], is_result: bool
    ) -> dict[int, _Sum]:
        """Ask each summing node, an index into ``nodes``, to combine its group's packets, and return the sums by index.

        A sum is left out if it is missing, or claims no examples or more than its inputs. ``is_result`` marks the root.
        """
        self._inputs = {
            nodes[relay]: Inputs(
                [one.packet for one in group.values() if len(one.nodes) == 1],
                [one.packet for one in group.values() if len(one.nodes) > 1],
                is_result,
            )
            for relay, group in groups.items()
        }
        answers = self._exchange({node: RecordDict() for node in self._inputs}, "sum", retry=False)
        self._inputs = {}
        sums = {}
        for relay, group in groups.items():
            packet = answers[nodes[relay]].reply.packet if nodes[relay] in answers else None
            claimable = sum(one.packet.examples for one in group.values()) * (1 + 1e-9)
            if packet is not None and 0 < packet.examples <= claimable:
                sums[relay] = _Sum(packet, tuple(node for one in group.values() for node in one.nodes))
        return sums

    def _post_updates(self, round: int, packets: Mapping[int, Packet]) -> None:
        """Queue a round's updates with their aggregation weights.

        Under ``epidemic`` they go to all nodes, delayed by the topology, and into the server's model. Under
        ``average`` they go only to the sender and its neighbours.
        """
        nodes = self._sort((self._mailboxes.keys() & set(self._grid.get_node_ids())) | packets.keys())
        topology = self._get_topology(len(nodes)) if len(nodes) > 1 else None

        def deliver(sender: int, node: int, weight: float, delay: int = 0) -> None:
            """Queue `sender`'s update for `node`, due `delay` rounds later but at the latest in the last round."""
            packet = None if node == sender else packets[sender]
            self._mailboxes[node].deliveries.append(
                Delivery(min(round + delay, self.num_rounds), round, weight, packet)
            )

        if self._settings.rule == "epidemic":
            weights = weigh_packets(packets)
            for sender, weight in weights.items():
                delays = compute_delays(topology, nodes, sender, round) if topology else {}
                self._has_delays |= any(delays.values())
                for node in self._mailboxes:
                    deliver(sender, node, weight, delays.get(node, 0))
            self._snapshot.merge(
                round, [Delivery(round, round, weights[node], packets[node]) for node in weights]
            )
        else:
            for index, node in enumerate(nodes):
                row = topology.weights(index, round) if topology else {index: 1.0}
                mixing = {nodes[other]: weight for other, weight in row.items()}
                for sender, weight in weigh_packets(packets, mixing).items():
                    if node in self._mailboxes:
                        deliver(sender, node, weight)

    @property
    def needs_snapshot(self) -> bool:
        """Whether the snapshot is behind the clients, which happens only under ``average``."""
        return self._snapshot.round < self._round

    def fetch_model(self) -> ArrayRecord | None:
        """Return the current model. Under ``average``, it is that of the first client that replies, or None."""
        if self.needs_snapshot and not self._fetch_snapshot():
            logger.warning("No node returned its model after round %d", self._round)
            return None
        return self._format.build_record(self._snapshot.peer.model)

    def _fetch_snapshot(self) -> bool:
        """Replace the server's model by a connected node's, asking the most recent first. Return whether one came."""
        tracked = [node for node in self._sort(self._grid.get_node_ids()) if node in self._mailboxes]
        for node in sorted(tracked, key=lambda node: -self._mailboxes[node].merged):
            for answer in self._exchange({node: RecordDict()}, "fetch", retry=False).values():
                try:
                    self._snapshot.replace(self._format.read_bytes(answer.reply.model), self._round)
                    return True
                except GossipError as error:
                    logger.warning("Skipping the model of node %d: %s", node, error)
        return False

    def _exchange(self, contents: Mapping[int, RecordDict], action: str, *, retry: bool) -> dict[int, Answer]:
        """Send each node its records with a request for ``action``, wait, and return the successful replies.

        With ``retry``, a client that lost its state gets the model and repeats its task.
        """
        replies = self._grid.send_and_receive(self.address(contents, action), timeout=self._timeout)
        return self.collect(replies, retry=retry)

    def _build_message(self, node: int, content: RecordDict, action: Any) -> Message:
        """Build a node's request with its due updates, or with the whole model if it has no mailbox.

        Counts its bytes and remembers it for `collect`.
        """
        key = self._settings.arrayrecord_key
        records = RecordDict({name: record for name, record in content.items() if name != key})
        mailbox = self._mailboxes.get(node)
        setup = None
        if mailbox is None:
            mailbox = Mailbox(self._snapshot.round, [], secrets.token_bytes(8))
            setup = self._setup
            records[key] = self._snapshot.record
            if node in self._superseded:
                self.traffic.received += self._snapshot.record.count_bytes()
            else:
                self.traffic.bootstrap += self._snapshot.record.count_bytes()
        due = [one for one in mailbox.deliveries if one.due <= self._round]
        request = Request(
            action, mailbox.epoch, mailbox.merged, self._round, due, setup, self._inputs.get(node)
        )
        records[KEY] = encode_record(request)
        if setup is not None:
            records.array_records[KEY].update(encode_reports(self._snapshot.peer.state.reports))
        self.traffic.received += records[KEY].count_bytes()
        self._sent[node] = Sent(content, action, mailbox)
        # Flower calls mods only for registered handlers, and every app that has a model to fetch trains.
        category = MessageType.EVALUATE if action == "evaluate" else MessageType.TRAIN
        if (template := self.templates.get(category)) is None:
            return Message(records, node, category)
        return Message(records, node, template.message_type, ttl=template.ttl, group_id=template.group_id)

    def _read_reply(self, message: Message, action: str) -> Reply | None:
        """Decode a reply and count its bytes. Return None for a Flower error, and status "invalid" for a bad reply.

        Raises GossipError if the client lacks the gossip mod.
        """
        node = message.metadata.src_node_id
        if message.has_error():
            reason = message.error.reason or ""
            if explanation := explain_failure(reason):
                return Reply("invalid", error=explanation)
            hint = (
                f"; if the mod is missing or not the first, {MISSING_MOD}"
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
        has_arrays = message.content.array_records.keys() != {KEY}
        if reply.status == "ok" and action == "train" and reply.packet is None and has_arrays:
            return Reply("invalid", error="the train reply has no update")
        return reply

    def _is_overfull(self, mailbox: Mailbox) -> bool:
        """Return whether a node should get the whole model instead of its pending updates, since these are larger.

        Where a model would skip the topology's delays, they must exceed both `BACKLOG_ROUNDS` and `BACKLOG_MODELS`.
        """
        if not self._has_delays:
            return mailbox.nbytes > self._snapshot_bytes
        is_old = self._round - mailbox.merged > BACKLOG_ROUNDS
        return is_old and mailbox.nbytes > BACKLOG_MODELS * self._format.nbytes

    def _sort(self, nodes: Iterable[int]) -> list[int]:
        """Order nodes by partition, because node ids are random."""
        return sorted(nodes, key=lambda node: (self._partitions.get(node, 0), node))
