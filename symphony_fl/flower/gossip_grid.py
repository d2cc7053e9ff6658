"""A Grid that takes FedAvg's messages and returns FedAvg's replies, while updates travel instead of models.

A strategy's hooks therefore see the same records as under ``FedAvg``, and may filter or change them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from logging import getLogger
from typing import Any, NamedTuple

from flwr.app import ArrayRecord, Error, Message, MessageType, RecordDict
from flwr.serverapp import Grid

from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.protocol import Packet
from symphony_fl.flower.relay import Relay
from symphony_fl.flower.settings import GossipSettings

logger = getLogger("flwr")

_Contents = list[tuple[str, bytes]]


class _Update(NamedTuple):
    """A train reply's packet, and the records that stood for it when the strategy received them."""

    packet: Packet
    arrays: _Contents
    examples: object


class GossipGrid:
    """Wraps ``grid`` for one run. With ``shows_models``, each train reply holds the model that its update leads to."""

    def __init__(
        self, grid: Grid, relay: Relay, settings: GossipSettings, initial: ArrayRecord, *, shows_models: bool
    ) -> None:
        self.relay = relay
        self._grid, self._settings, self._shows_models = grid, settings, shows_models
        self._known = _list_contents(initial)  # the last model that the strategy and the relay agreed on
        self._updates: dict[int, _Update] | None = None  # of a round that has not been posted
        self._has_warned = self.is_stale = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._grid, name)

    def send_and_receive(self, messages: Iterable[Message], *, timeout: float | None = None) -> list[Message]:
        """Send train and evaluate messages with a model through the relay, and any others as they are."""
        groups: dict[str, list[Message]] = {}
        for message in messages:
            groups.setdefault(message.metadata.message_type if self._holds_model(message) else "", []).append(
                message
            )
        replies: list[Message] = []
        for kind, group in groups.items():
            replies += (
                self._relay_all(group, timeout)
                if kind
                else self._grid.send_and_receive(group, timeout=timeout)
            )
        return replies

    def post(self, replies: Sequence[Message]) -> bool:
        """End the round by queueing the updates of these train replies for delivery to the clients, and return True.

        If the strategy changed a reply's arrays or example count, queue none and return False, so that it aggregates
        the models itself. Without ``shows_models``, that raises GossipError.
        """
        updates, self._updates = self._updates or {}, None
        packets = {}
        for reply in replies:
            update = updates.get(node := reply.metadata.src_node_id)
            if update is not None and update == self._describe_update(update.packet, reply.content):
                packets[node] = update.packet
        is_unchanged = len(packets) == len(replies)
        if not is_unchanged and not self._shows_models:
            raise GossipError(
                "aggregate_train got replies that did not pass through the grid of start(); "
                "send the train messages with that grid's send_and_receive"
            )
        self.relay.post(self.relay.round + 1, packets if is_unchanged else {})
        self.is_stale = is_unchanged and (self.is_stale or bool(packets))
        return is_unchanged

    def fetch_model(self) -> ArrayRecord | None:
        """Return the current model and clear `is_stale`; None if it had to come from a node and none replied."""
        if (arrays := self.relay.fetch_model()) is not None:
            self._known, self.is_stale = _list_contents(arrays), False
        return arrays

    def _holds_model(self, message: Message) -> bool:
        """Return whether a message is a train or evaluate task with an ArrayRecord under ``arrayrecord_key``."""
        category = message.metadata.message_type.partition(".")[0]
        is_task = category in (MessageType.TRAIN, MessageType.EVALUATE) and message.has_content()
        return is_task and self._settings.arrayrecord_key in message.content.array_records

    def _relay_all(self, messages: Sequence[Message], timeout: float | None) -> list[Message]:
        """Send messages of one type with pending updates instead of the model, and return FedAvg-style replies.

        Train updates are held until `post`, and an unusable reply becomes an error reply. Raises GossipError if a node
        is addressed twice.
        """
        if self._updates is not None:  # the strategy aggregated the last replies by itself
            self.post([])
        self._adopt_model(messages)
        kind, relay = messages[0].metadata.message_type, self.relay
        action = kind.partition(".")[0]
        requests = {message.metadata.dst_node_id: message for message in messages}
        if len(requests) < len(messages):
            raise GossipError(f"a node was sent several {action} messages at once; send it one")
        relay.templates[action] = messages[0].metadata
        sent = relay.address({node: message.content for node, message in requests.items()}, action)
        received = {
            one.metadata.src_node_id: one for one in self._grid.send_and_receive(sent, timeout=timeout)
        }
        replies, updates = [], {}
        for node, (status, content) in relay.collect(received.values()).items():
            if status.packet is not None:
                model = relay.preview_update(status.packet) if self._shows_models else ArrayRecord()
                if model is None:
                    continue
                content = RecordDict({self._settings.arrayrecord_key: model, **content})
                updates[node] = self._describe_update(status.packet, content)
            replies.append(received.pop(node))
            replies[-1].content = content
        self._updates = updates if action == MessageType.TRAIN else None
        for node in received.keys() & requests.keys():
            error = Error(0, "the gossip reply was unusable; see the warning above")
            replies.append(
                received[node] if received[node].has_error() else Message(error, reply_to=requests[node])
            )
        return replies

    def _adopt_model(self, messages: Sequence[Message]) -> None:
        """Make the messages' model the clients' next one, if the strategy has changed it.

        Raises GossipError if the messages hold different models.
        """
        records = [message.content.array_records[self._settings.arrayrecord_key] for message in messages]
        contents = _list_contents(records[0])
        if any(_list_contents(record) != contents for record in records[1:]):
            raise GossipError("the nodes were sent different arrays; gossip needs one model for all of them")
        if contents and contents != self._known:
            if not self._has_warned:
                logger.warning(
                    "The strategy changed the model or the replies, so clients download whole models; "
                    "only their uploads are compressed"
                )
            self.relay.replace_model(records[0])
            self._known, self._has_warned, self.is_stale = contents, True, False

    def _describe_update(self, packet: Packet, content: RecordDict) -> _Update:
        """Pair a packet with its reply's arrays and example count, so that `post` can detect changes to them."""
        arrays = content.array_records.get(self._settings.arrayrecord_key, ArrayRecord())
        key = self._settings.weighted_by_key
        examples = next((metrics[key] for metrics in content.metric_records.values() if key in metrics), None)
        return _Update(packet, _list_contents(arrays), examples)


def _list_contents(record: ArrayRecord) -> _Contents:
    """Return the names with the immutable bytes of the arrays, which compare quickly while they are the same."""
    return [(name, array.data) for name, array in record.items()]
