"""A Grid that takes FedAvg's messages and returns FedAvg's replies, while updates travel instead of models.

A strategy's hooks therefore see the same records as under ``FedAvg``, and may filter or change them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from logging import getLogger
from typing import Any, NamedTuple

from flwr.app import ArrayRecord, Error, Message, MessageType, RecordDict
from flwr.serverapp import Grid

from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.protocol import Packet
from symphony_fl.flower.relay import Relay, Sent
from symphony_fl.flower.settings import GossipSettings

logger = getLogger("flwr")

_Contents = list[tuple[str, bytes]]


class _Update(NamedTuple):
    """A train reply's packet, and the records that stood for it when the strategy received them."""

    packet: Packet
    arrays: _Contents
    examples: object


class _Task(NamedTuple):
    """A message as it travels, and the relay's record of it; None once its round has ended."""

    message: Message
    sent: Sent | None


class GossipGrid:
    """Wraps ``grid`` for one run. With ``shows_models``, each train reply holds the model that its update leads to."""

    def __init__(
        self, grid: Grid, relay: Relay, settings: GossipSettings, initial: ArrayRecord, *, shows_models: bool
    ) -> None:
        self.relay = relay
        self._grid = grid
        self._settings = settings
        self._shows_models = shows_models
        self._known = _list_contents(initial)  # the last model that the strategy and the relay agreed on
        self._updates: dict[int, _Update] = {}  # of the round that has not been posted
        self._training: set[int] = set()  # the nodes of that round
        self._pushed: dict[str, _Task] = {}  # by message id
        self._has_warned = self.is_stale = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._grid, name)

    def send_and_receive(self, messages: Iterable[Message], *, timeout: float | None = None) -> list[Message]:
        """Send train and evaluate messages with a model through the relay, and any others as they are."""
        replies: list[Message] = []
        for kind, group in self._group_by_type(messages).items():
            if kind:
                tasks = self._address(group)
                received = self._grid.send_and_receive([task.message for task in tasks], timeout=timeout)
                replies += self._convert_replies(tasks, received)
            else:
                replies += self._grid.send_and_receive(group, timeout=timeout)
        return replies

    def push_messages(self, messages: Iterable[Message]) -> list[str]:
        """Send messages as `send_and_receive` does, and return their ids for `pull_messages`."""
        messages = list(messages)
        tasks: dict[int, _Task] = {}
        for kind, group in self._group_by_type(messages).items():
            if kind:
                tasks.update(zip(map(id, group), self._address(group), strict=True))
        ids = list(
            self._grid.push_messages(
                [tasks[id(one)].message if id(one) in tasks else one for one in messages]
            )
        )
        for message in messages:
            if (task := tasks.get(id(message))) is not None:
                self._pushed[task.message.metadata.message_id] = task
                vars(message.metadata)["_message_id"] = (
                    task.message.metadata.message_id
                )  # as Flower's grids do
        return ids

    def pull_messages(self, message_ids: Iterable[str]) -> list[Message]:
        """Return the replies that have arrived. One that is pulled after its round has ended becomes an error."""
        replies = []
        for reply in self._grid.pull_messages(message_ids):
            task = self._pushed.pop(reply.metadata.reply_to_message_id, None)
            if task is None:
                replies.append(reply)
            elif task.sent is None:
                logger.warning("Node %d replied after its round had ended", task.message.metadata.dst_node_id)
                replies.append(Message(Error(0, "the reply came after its round"), reply_to=task.message))
            else:
                replies += self._convert_replies([task], [reply])
        return replies

    def post(self, replies: Sequence[Message]) -> bool:
        """End the round by queueing the updates of these train replies for delivery to the clients, and return True.

        If the strategy changed a reply's arrays or example count, queue none and return False, so that it aggregates
        the models itself. Without ``shows_models``, that raises GossipError.
        """
        updates = self._updates
        self._updates = {}
        self._training = set()
        self._expire_pushed()
        packets = {}
        for reply in replies:
            update = updates.get(node := reply.metadata.src_node_id)
            if update is not None and update == self._describe_update(update.packet, reply.content):
                packets[node] = update.packet
        is_unchanged = len(packets) == len(replies)
        if not is_unchanged and not self._shows_models:
            raise GossipError(
                "aggregate_train got replies that did not pass through the grid of start(); "
                "send the train messages with that grid"
            )
        self.relay.post(self.relay.round + 1, packets if is_unchanged else {})
        self.is_stale = is_unchanged and (self.is_stale or bool(packets))
        return is_unchanged

    def fetch_model(self) -> ArrayRecord | None:
        """Return the current model and clear `is_stale`; None if it had to come from a node and none replied."""
        if (arrays := self.relay.fetch_model()) is not None:
            self._known = _list_contents(arrays)
            self.is_stale = False
        return arrays

    def _holds_model(self, message: Message) -> bool:
        """Return whether a message is a train or evaluate task with an ArrayRecord under ``arrayrecord_key``."""
        category = message.metadata.message_type.partition(".")[0]
        is_task = category in (MessageType.TRAIN, MessageType.EVALUATE) and message.has_content()
        return is_task and self._settings.arrayrecord_key in message.content.array_records

    def _group_by_type(self, messages: Iterable[Message]) -> dict[str, list[Message]]:
        """Group the messages that hold a model by their type, and the others under an empty name."""
        groups: dict[str, list[Message]] = {}
        for message in messages:
            kind = message.metadata.message_type if self._holds_model(message) else ""
            groups.setdefault(kind, []).append(message)
        return groups

    def _address(self, messages: Sequence[Message]) -> list[_Task]:
        """Replace the model by pending updates in messages of one type. Raises GossipError if a node has several.

        Train messages with the same model for further nodes belong to the open round.
        """
        action = messages[0].metadata.message_type.partition(".")[0]
        contents = {message.metadata.dst_node_id: message.content for message in messages}
        if len(contents) < len(messages):
            raise GossipError(f"a node was sent several {action} messages at once; send it one")
        model = _list_contents(messages[0].content.array_records[self._settings.arrayrecord_key])
        if self._training and (
            action != MessageType.TRAIN or self._training & contents.keys() or model != self._known
        ):
            self.post([])  # the strategy aggregated the last replies by itself
        self._adopt_model(messages)
        if action == MessageType.TRAIN:
            self._training.update(contents)
        self.relay.templates[action] = messages[0].metadata
        addressed = self.relay.address(contents, action)
        sent = self.relay.take_sent()
        return [_Task(message, sent[message.metadata.dst_node_id]) for message in addressed]

    def _convert_replies(self, tasks: Sequence[_Task], messages: Iterable[Message]) -> list[Message]:
        """Return FedAvg-style replies, and hold their updates until `post`. An unusable one becomes an error reply."""
        requests = {task.message.metadata.dst_node_id: task for task in tasks}
        received = {message.metadata.src_node_id: message for message in messages}
        answers = self.relay.collect(
            received.values(),
            sent={node: task.sent for node, task in requests.items() if task.sent is not None},
            is_partial=bool(self._updates) or any(task.sent for task in self._pushed.values()),
        )
        replies = []
        for node, (status, content) in answers.items():
            if status.packet is not None:
                model = self.relay.preview_update(status.packet) if self._shows_models else ArrayRecord()
                if model is None:
                    continue
                content = RecordDict({self._settings.arrayrecord_key: model, **content})
                if node in self._training:
                    self._updates[node] = self._describe_update(status.packet, content)
            replies.append(received.pop(node))
            replies[-1].content = content
        for node, reply in received.items():
            if reply.has_error():  # for a node that is gone, it comes from the SuperLink
                replies.append(reply)
            elif node in requests:
                error = Error(0, "the gossip reply was unusable; see the warning above")
                replies.append(Message(error, reply_to=requests[node].message))
        return replies

    def _expire_pushed(self) -> None:
        """Give up the pushed messages without a reply, whose model is no longer current, and free their arrays."""
        for key, task in self._pushed.items():
            self._pushed[key] = _Task(copy(task.message), None)
            self._pushed[key].message.content = RecordDict()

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
            self._expire_pushed()
            self.relay.replace_model(records[0])
            self._known = contents
            self._has_warned = True
            self.is_stale = False

    def _describe_update(self, packet: Packet, content: RecordDict) -> _Update:
        """Pair a packet with its reply's arrays and example count, so that `post` can detect changes to them."""
        arrays = content.array_records.get(self._settings.arrayrecord_key, ArrayRecord())
        key = self._settings.weighted_by_key
        examples = next((metrics[key] for metrics in content.metric_records.values() if key in metrics), None)
        return _Update(packet, _list_contents(arrays), examples)


def _list_contents(record: ArrayRecord) -> _Contents:
    """Return the names with the immutable bytes of the arrays, which compare quickly while they are the same."""
    return [(name, array.data) for name, array in record.items()]
