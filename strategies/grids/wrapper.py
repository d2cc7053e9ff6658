"""Base classes of this package's grids."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from flwr.app import Message, RecordDict
from flwr.serverapp import Grid

from clients.flower_patches.portable import Run


class OurGrid(Grid):
    """A grid that creates messages as Flower's grids do."""

    def create_message(
        self,
        content: RecordDict,
        message_type: str,
        dst_node_id: int,
        group_id: str,
        ttl: float | None = None,
    ) -> Message:
        return Message(content, dst_node_id, message_type, ttl=ttl, group_id=group_id)


class GridWrapper(OurGrid):
    """A grid that delegates to another. Subclasses override the handling of nodes and messages.

    Parameters
    ----------
    grid : the wrapped grid
    clock : returns monotonic seconds
    sleep : waits for a number of seconds
    """

    pause_seconds = 0.5
    """The polling interval of `send_and_receive`."""

    def __init__(
        self,
        grid: Grid,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._grid = grid
        self._clock = clock
        self._sleep = sleep

    def get_node_ids(self) -> Iterable[int]:
        return self._grid.get_node_ids()

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        return self._grid.push_messages(messages)

    def pull_messages(self, message_ids: Iterable[str]) -> Iterable[Message]:
        return self._grid.pull_messages(message_ids)

    def send_and_receive(
        self, messages: Iterable[Message], *, timeout: float | None = None
    ) -> Iterable[Message]:
        """Send messages and return the replies that arrive within `timeout` seconds."""
        missing = {name for name in self.push_messages(messages) if name}  # Flower rejected the others
        deadline = None if timeout is None else self._clock() + timeout
        replies: list[Message] = []
        while missing and (deadline is None or self._clock() < deadline):
            new = list(self.pull_messages(missing))
            replies += new
            missing -= {reply.metadata.reply_to_message_id for reply in new}
            if missing and not new:
                self._sleep(self.pause_seconds)
        return replies

    def set_run(self, run: Run) -> None:
        self._grid.set_run(run)

    @property
    def run(self) -> Run:
        return self._grid.run
