"""A grid that fetches each reply separately, so that none delays another, and repeats pushes that a SuperLink lost.

Each message is pulled on its own thread, and a call returns the replies that are complete. Flower's
`HttpGrid.pull_messages` instead waits for every reply that has begun to arrive (seen with flwr 1.41). If a device
loses its network while sending, Flower gives up after three minutes without data, or after more than an hour if the
SuperLink was killed meanwhile. The call's other replies wait that long too, and a second call cannot fetch them
because the first has marked them as delivered.

A SuperLink that is killed during a push rejects the rest of the message after its restart (flwr 1.42), which would
end the run. Pushing a message twice is harmless: it has the same id and is delivered once.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from logging import WARNING

from flwr.app import Error, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.flower_patches.portable import ErrorCode, ObjectPushError, set_message_id
from strategies.grids.wrapper import GridWrapper

AT_ONCE = 8  # pulls started per call, in rotation
BRIEFLY = 1.0  # seconds to wait for those pulls; a later call returns slower replies
PUSHES = 5  # push attempts before the run fails
LONGEST = 300.0  # seconds after which a partly received reply counts as lost


@dataclass
class _Pull:
    """A request for one message's reply.

    Attributes
    ----------
    began : the start, in monotonic seconds
    replies : the result, which may be empty; None while in progress
    error : the exception, if the request failed
    """

    began: float
    replies: list[Message] | None = None
    error: BaseException | None = None

    @property
    def done(self) -> bool:
        """Whether the pull has returned or failed."""
        return self.replies is not None or self.error is not None


class PerMessageGrid(GridWrapper):
    """A grid that pulls each reply on its own thread.

    Parameters
    ----------
    grid : Flower's grid; its `pull_messages` is called from several threads
    longest : seconds after which a reply that has begun to arrive is abandoned
    clock, sleep : time functions, replaceable in tests
    """

    def __init__(
        self,
        grid: Grid,
        longest: float = LONGEST,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(grid, clock=clock, sleep=sleep)
        self._longest = longest
        self._sent: dict[str, Message] = {}  # stubs without content, for error replies
        self._last_pulled: dict[str, float] = {}  # time of each unanswered message's last pull
        self._pulls: dict[str, _Pull] = {}
        self._condition = threading.Condition()  # guards the attributes of pulls

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        messages = list(messages)
        ids = self._push(messages)
        for message in messages:
            metadata = message.metadata
            stub = Message(RecordDict(), metadata.dst_node_id, metadata.message_type, ttl=metadata.ttl)
            set_message_id(stub, metadata.message_id)
            self._sent[metadata.message_id] = stub
        return ids

    def _push(self, messages: list[Message]) -> list[str]:
        """Push messages and return their ids, with up to `PUSHES` attempts if the SuperLink loses the upload."""
        for _ in range(PUSHES - 1):
            try:
                return list(self._grid.push_messages(messages))
            except ObjectPushError as error:
                log(
                    WARNING,
                    "failed to push %d messages to the SuperLink; retrying (%s)",
                    len(messages),
                    error,
                )
        return list(self._grid.push_messages(messages))

    def pull_messages(self, message_ids: Iterable[str]) -> Iterable[Message]:
        """Return the complete replies, and an error for each one that has been arriving for too long.

        Raises
        ------
        BaseException
            Any exception that Flower's grid raised while pulling one of these messages.
        """
        wanted = list(dict.fromkeys(message_ids))
        self._start_pulls(wanted)
        replies: list[Message] = []
        with self._condition:
            self._drop_abandoned(wanted)
            for name in wanted:
                pull = self._pulls.get(name)
                if pull is None:
                    continue
                if pull.done:
                    replies += self._finish_pull(name, pull)
                elif self._clock() - pull.began > self._longest:
                    replies.append(self._give_up(name))
        return replies

    def _start_pulls(self, wanted: Collection[str]) -> None:
        """Start pulls for the least recently polled messages, and wait briefly for them."""
        free = sorted(
            (name for name in wanted if name not in self._pulls),
            key=lambda name: self._last_pulled.get(name, 0.0),
        )
        begun = [self._start_pull(name) for name in free[:AT_ONCE]]
        with self._condition:
            self._condition.wait_for(lambda: all(pull.done for pull in begun), BRIEFLY)

    def _start_pull(self, name: str) -> _Pull:
        """Start fetching the reply to the message with id `name` on a new thread."""
        pull = _Pull(self._clock())
        self._pulls[name] = pull
        self._last_pulled[name] = pull.began
        threading.Thread(target=self._run_pull, args=(name, pull), name="pull", daemon=True).start()
        return pull

    def _run_pull(self, name: str, pull: _Pull) -> None:
        """Fetch one message's reply, store it or the exception in `pull`, and notify the waiting thread."""
        replies: list[Message] | None = None
        error: BaseException | None = None
        try:
            replies = list(self._grid.pull_messages([name]))
        except BaseException as raised:  # includes Flower's stop signal; re-raised in the caller
            error = raised
        with self._condition:
            pull.replies = replies
            pull.error = error
            self._condition.notify_all()

    def _finish_pull(self, name: str, pull: _Pull) -> list[Message]:
        """Remove a finished pull and return its replies, which may be none, or re-raise its exception."""
        del self._pulls[name]
        if pull.error is not None:
            raise pull.error
        if pull.replies:
            self._forget_message(name)
        return pull.replies or []

    def _give_up(self, name: str) -> Message:
        """Abandon a message whose reply has been arriving for too long, and return an error reply for it."""
        stub = self._sent[name]
        del self._pulls[name]
        self._forget_message(name)
        reason = f"receiving its reply took more than {self._longest:g} s"
        log(WARNING, "node %d: %s; giving up", stub.metadata.dst_node_id, reason)
        return Message(Error(ErrorCode.MESSAGE_UNAVAILABLE, reason), reply_to=stub)

    def _forget_message(self, name: str) -> None:
        self._last_pulled.pop(name, None)
        self._sent.pop(name, None)

    def _drop_abandoned(self, wanted: Collection[str]) -> None:
        """Forget the messages that are not in `wanted` and were last pulled over `longest` seconds ago."""
        since = self._clock() - self._longest
        requested = set(wanted)
        for name in [
            name for name, when in self._last_pulled.items() if when < since and name not in requested
        ]:
            self._pulls.pop(name, None)
            self._forget_message(name)
