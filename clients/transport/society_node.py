"""An agent's place in the society of its network, over QUIC: runs the core `symphony_fl/society/member.py`.

The core has no clock and no socket. Here it gets both: all of it runs on the endpoint's thread, which hands it what
comes and wakes it when something is due.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from clients.protocol.addresses import AddressError, checked_addresses
from clients.transport.endpoint import Endpoint
from clients.transport.feedback_link import CONFIRM_SECONDS, FEEDBACK, STORED, FeedbackInbox, FeedbackLink
from symphony_fl.refusals import Refusal
from symphony_fl.society.actions import Action, Awarded, Finished, Progress, Send, Watch, Work
from symphony_fl.society.beacons.contract import Bid, Result
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements

GRACE = 5.0  # seconds after a request's deadline in which its outcome is still waited for
HEARTBEAT = 1.0  # seconds between two signs that a task is still held
PROGRESS_RATE = 50.0  # partial answers per second, of all tasks together; receivers limit the message rate

T = TypeVar("T")
Known = Callable[[], Mapping[str, tuple[str, ...]]]
"""-> did:key of every agent of the network -> its addresses, as far as they are known."""


class SocietyNode:
    """`society.interface.Society` of a device; it also answers others.

    Parameters
    ----------
    member : the core; only this node uses it from now on
    endpoint : of the same key, which serves this node until `close`
    known : who belongs to the network
    take : is given the tasks that this agent is awarded, on the endpoint's thread; `answer` ends them
    inbox : takes feedback on this agent's answers; without it, feedback is rejected
    """

    def __init__(
        self,
        member: Member,
        endpoint: Endpoint,
        known: Known,
        take: Callable[[Work], None],
        inbox: FeedbackInbox | None = None,
    ) -> None:
        self._member = member
        self._endpoint = endpoint
        self._known = known
        self._take = take
        self._feedback = None if inbox is None else FeedbackLink(inbox, self._send)
        self._reported: dict[bytes, float] = {}  # award -> time of its last partial answer
        self._waiting: dict[int, asyncio.Future[tuple[Result, ...]]] = {}
        self._watches: dict[int, Watch] = {}
        self._alarm: asyncio.TimerHandle | None = None
        self._sending: set[asyncio.Task[bool]] = set()
        endpoint.links.handler = self
        self.call(self._set_alarm)

    # --- from other threads

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """See `interface.Society`."""
        asked = self._ask(requirements, payload, seconds, answers, watch)
        return self._endpoint.loop.wait(asked, seconds + GRACE)

    def reward(self, result: Result, value: float) -> Bid:
        """See `interface.Society`; the bid that promised the answer."""
        return self.call(lambda: self._member.reward(result.award, value))

    def answer(self, work: Work, payload: bytes | None, adapter: bytes) -> None:
        """What came of a task; None gives it up."""
        digest, done = work.award.digest, payload is not None
        self._reported.pop(digest, None)
        self.call(lambda: self._act(self._member.answer(digest, payload or b"", adapter, done=done)))

    def report_progress(self, work: Work, payload: bytes) -> None:
        """Send a partial answer without waiting, unless the last one was too recent."""
        digest, now = work.award.digest, time.monotonic()
        if now >= self._reported.get(digest, 0.0) + len(self._reported) / PROGRESS_RATE:
            self._reported[digest] = now
            self._endpoint.loop.call(lambda: self._act(self._member.report_progress(digest, payload)))

    def send_feedback(self, agent: str, award: bytes, records: str) -> bool:
        """See `FeedbackLink.deliver`."""
        assert self._feedback is not None
        return self._endpoint.loop.wait(
            self._feedback.deliver(agent, award, records), CONFIRM_SECONDS + GRACE
        )

    def changed(self) -> None:
        """What this agent can do has changed: it registers anew."""
        self.call(lambda: self._act(self._member.changed(time.time())))

    def call(self, step: Callable[[], T]) -> T:
        """Do something with the member's parts, on the endpoint's thread."""

        async def there() -> T:
            return step()

        return self._endpoint.loop.wait(there(), GRACE)

    def close(self) -> None:
        """Take no more messages. Requests that are under way end without an answer."""
        self._endpoint.links.handler = None
        self.call(self._stop)

    # --- on the endpoint's thread

    def admits(self, did: str) -> bool:
        return did in self._known()

    def receive(self, did: str, kind: str, data: bytes) -> None:
        if self._feedback is None or kind not in (FEEDBACK, STORED):
            self._act(self._member.receive(did, kind, data, time.time()))
            return
        try:
            self._feedback.receive(did, kind, data)
        except Refusal as error:
            self._member.refused[error.name] += 1

    async def _ask(
        self, requirements: Requirements, payload: bytes, seconds: float, answers: int, watch: Watch | None
    ) -> tuple[Result, ...]:
        now = time.time()
        number = self._member.ask(requirements, payload, now + seconds, now, answers)
        if watch is not None:
            self._watches[number] = watch
        self._waiting[number] = asyncio.get_running_loop().create_future()
        self._wake()
        return await self._waiting[number]

    def _stop(self) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        for request in list(self._waiting):
            self._finish(request, ())

    def _wake(self) -> None:
        self._act(self._member.wake(time.time()))

    def _act(self, actions: Sequence[Action]) -> None:
        for action in actions:
            if isinstance(action, Send):
                self._send(action)
            elif isinstance(action, Awarded | Progress):
                if action.request in self._watches:
                    self._watches[action.request](action)
            elif isinstance(action, Finished):
                self._finish(action.request, action.results)
            else:
                self._take(action)
                asyncio.get_running_loop().call_later(HEARTBEAT, self._send_heartbeat, action)
        self._set_alarm()

    def _send_heartbeat(self, work: Work) -> None:
        """Keep the requester waiting while the task waits for a training step, or its answer is generated."""
        is_open = self._endpoint.links.handler is self and time.time() < work.deadline
        if is_open and (actions := self._member.report_progress(work.award.digest, b"")):
            self._act(actions)
            asyncio.get_running_loop().call_later(HEARTBEAT, self._send_heartbeat, work)

    def _finish(self, request: int, results: tuple[Result, ...]) -> None:
        self._watches.pop(request, None)
        future = self._waiting.pop(request)
        if not future.done():  # else its caller has given up
            future.set_result(results)

    def _send(self, message: Send) -> None:
        if message.to == self._member.did:  # an agent that runs a registry asks itself, too
            asyncio.get_running_loop().call_soon(self.receive, message.to, message.kind, message.data)
            return
        try:
            named = checked_addresses(list(message.addresses))
        except AddressError:  # the word of another agent
            named = ()
        addresses = tuple(dict.fromkeys((*named, *self._known().get(message.to, ()))))
        task = asyncio.create_task(
            self._endpoint.links.send(message.to, addresses, message.kind, message.data)
        )
        self._sending.add(task)
        task.add_done_callback(self._sending.discard)

    def _set_alarm(self) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        when = self._member.wake_at()
        if when is not None:
            loop = asyncio.get_running_loop()
            self._alarm = loop.call_later(max(0.0, when - time.time()), self._wake)
