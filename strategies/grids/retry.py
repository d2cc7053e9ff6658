"""A grid that resends unanswered messages, for strategies with a round barrier.

Retrying is always safe: an agent asked twice for the same round gives the same answer. It is needed because a message
is lost with the node that fetched it. Flower reports the loss once it sees that the node is offline, but does not
notice a node that is killed and back before the next check. The message then counts as delivered, no node works on
it, and the round waits for its full timeout (a chaos run, flwr 1.41: the SuperLink saw a node offline for 0.1 s).

Each node has its own timeout (`adaptive_timeouts.py`). Bytes sent again are not counted: retries are rare, and each is
logged.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from logging import WARNING

from flwr.app import Message
from flwr.common import log
from flwr.serverapp import Grid

from strategies.grids.adaptive_timeouts import AdaptiveTimeouts
from strategies.grids.wrapper import GridWrapper

LEAST_SECONDS = 60.0  # about the time that Flower takes to notice an offline node
DEVIATIONS = 6.0


@dataclass(eq=False)
class _Request:
    """An unanswered message, the monotonic time of its first attempt, and the number of attempts."""

    message: Message
    began: float
    times: int = 1

    @property
    def key(self) -> tuple[int, str]:
        """The (node id, message type) under which reply times are tracked."""
        metadata = self.message.metadata
        return metadata.dst_node_id, metadata.message_type


class RetryGrid(GridWrapper):
    """A grid that resends a message when its node's timeout expires.

    Parameters
    ----------
    grid : the wrapped grid
    least, most : the minimum and maximum timeout in seconds
    clock, sleep : time functions, replaceable in tests
    """

    def __init__(
        self,
        grid: Grid,
        least: float = LEAST_SECONDS,
        most: float = 3600.0,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(grid, clock=clock, sleep=sleep)
        self._timeouts = AdaptiveTimeouts(DEVIATIONS, least, most)

    def send_and_receive(
        self, messages: Iterable[Message], *, timeout: float | None = None
    ) -> Iterable[Message]:
        """Send messages, with retries, and return the replies that arrive within `timeout` seconds."""
        messages = list(messages)
        began = self._clock()
        accepted = set(self.push_messages(messages))  # excludes messages that Flower rejected
        waiting = {  # by message id; a resent request has several
            message.metadata.message_id: _Request(message, began)
            for message in messages
            if message.metadata.message_id in accepted
        }
        replies: list[Message] = []
        while waiting and (timeout is None or self._clock() - began < timeout):
            new = list(self.pull_messages(waiting))
            for reply in new:
                request = waiting.pop(reply.metadata.reply_to_message_id, None)
                if request is None:  # two attempts were answered at once
                    continue
                if reply.has_error() and request in waiting.values():
                    continue  # a lost attempt that has been resent
                replies.append(reply)
                waiting = {name: other for name, other in waiting.items() if other is not request}
                if not reply.has_error():
                    self._timeouts.answered(*request.key, self._clock() - began)
            if waiting and not new:
                waiting |= self._resend_overdue(waiting.values())
                self._sleep(self.pause_seconds)
        return replies

    def _resend_overdue(self, waiting: Iterable[_Request]) -> dict[str, _Request]:
        """Resend the overdue requests, and return them by their new message ids."""
        resent: dict[str, _Request] = {}
        for request in {id(request): request for request in waiting}.values():
            timeout = self._timeouts.of(*request.key, request.times - 1)
            if self._clock() - request.began <= timeout:
                continue
            request.times += 1
            metadata = request.message.metadata
            message = Message(
                request.message.content, metadata.dst_node_id, metadata.message_type, ttl=metadata.ttl
            )
            accepted = set(self.push_messages([message]))  # assigns the message's id
            if message.metadata.message_id in accepted:
                log(
                    WARNING,
                    "node %d has not replied; resending the message (%d)",
                    metadata.dst_node_id,
                    request.times,
                )
                resent[message.metadata.message_id] = request
        return resent
