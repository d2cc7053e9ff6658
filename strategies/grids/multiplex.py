"""A grid that presents one virtual node per agent, while many agents share a real node.

Flower's in-memory state scans all messages for every node that polls, so its cost per round is quadratic in the
number of nodes. With `agents_per_node`, a SuperNode hosts many agents, and this grid batches their messages
(`clients/protocol/multiplex.py`). Strategies, the roster, the mailbox and the recorder still see one node per agent:
messages between agents on one node pass through the mailbox and are counted like any others.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from logging import WARNING

from flwr.app import Error, Message
from flwr.common import log
from flwr.serverapp import Grid

from clients.flower_patches.portable import set_message_id
from clients.protocol.messages import MessageError
from clients.protocol.multiplex import FAILED, batch_for, pack_content, unpack_batch, unpack_content
from strategies.grids.wrapper import GridWrapper

PULL_SECONDS = 0.05
CLIENT_ERROR = 2  # Flower's code for a ClientApp that raised

Slot = tuple[int, str]  # a node and an agent's slot on it


class MultiplexGrid(GridWrapper):
    """`per_node` agents behind every node of a grid.

    Parameters
    ----------
    grid : the wrapped grid
    per_node : agents on each node; the last node may have unused slots
    """

    pause_seconds = PULL_SECONDS

    def __init__(self, grid: Grid, per_node: int) -> None:
        super().__init__(grid)
        self._per_node = per_node
        self._ids: dict[Slot, int] = {}
        self._slots: dict[int, Slot] = {}
        self._waiting: dict[str, dict[str, Message]] = {}  # batch sent -> slot -> the agent's message
        self._ready: dict[str, Message] = {}  # message -> its reply

    def get_node_ids(self) -> Iterable[int]:
        """Return one virtual node id per agent, stable for as long as the real node's id."""
        return [
            self._assign_id((node, str(index)))
            for node in self._grid.get_node_ids()
            for index in range(self._per_node)
        ]

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        """Send the messages as one batch per node, type and time-to-live."""
        groups: dict[tuple[int, str, float], dict[str, Message]] = defaultdict(dict)
        for message in messages:
            node, slot = self._slots[message.metadata.dst_node_id]
            groups[node, message.metadata.message_type, message.metadata.ttl][slot] = message
        pushed: list[str] = []
        for (node, kind, ttl), parts in groups.items():
            content = batch_for(
                {slot: pack_content(part.content) for slot, part in parts.items()}, self._per_node
            )
            for batch in self._grid.push_messages([Message(content, node, kind, ttl=ttl)]):
                self._waiting[batch] = parts
                for slot, part in parts.items():
                    set_message_id(part, f"{batch}/{slot}")
                    pushed.append(part.metadata.message_id)
        return pushed

    def pull_messages(self, message_ids: Iterable[str]) -> Iterable[Message]:
        """Return the available replies, split into one per agent."""
        wanted = list(message_ids)
        batches = {name.rpartition("/")[0] for name in wanted} & self._waiting.keys()
        for reply in self._grid.pull_messages(batches) if batches else ():
            self._split_reply(reply)
        return [self._ready.pop(name) for name in wanted if name in self._ready]

    def _assign_id(self, slot: Slot) -> int:
        """Return the virtual node id of a (real node, agent index) pair, assigning the next one on first use."""
        if slot not in self._ids:
            self._ids[slot] = len(self._ids) + 1
            self._slots[self._ids[slot]] = slot
        return self._ids[slot]

    def _split_reply(self, reply: Message) -> None:
        """Store a node's reply as one per agent. Unrequested results are dropped, and missing ones become errors."""
        parts = self._waiting.pop(reply.metadata.reply_to_message_id, {})
        answers: dict[str, bytes] = {}
        failure = (
            reply.error
            if reply.has_error()
            else Error(CLIENT_ERROR, "the node's reply has no result for this agent")
        )
        if not reply.has_error():
            try:
                answers = unpack_batch(reply.content)
            except MessageError as error:
                log(WARNING, "node %d: rejected: %s", reply.metadata.src_node_id, error)
        for slot, message in parts.items():
            answer = failure
            if slot + FAILED in answers:
                answer = Error(CLIENT_ERROR, answers[slot + FAILED].decode(errors="replace"))
            if slot in answers:
                try:
                    self._ready[message.metadata.message_id] = Message(
                        unpack_content(answers[slot]), reply_to=message
                    )
                    continue
                except MessageError as error:
                    answer = Error(CLIENT_ERROR, str(error))
            self._ready[message.metadata.message_id] = Message(answer, reply_to=message)
