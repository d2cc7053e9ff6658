"""The QUIC driver of the request protocol in `symphony_fl/society/member.py`.

The protocol core does no I/O and has no clock. This module runs it on the endpoint's thread, passing it incoming
messages and waking it when a timer is due.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Mapping, Sequence

from clients.transport.feedback_link import CONFIRM_SECONDS, FEEDBACK, STORED, FeedbackInbox, FeedbackLink
from symphony_fl.mesh.addresses import AddressError, checked_addresses
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.refusals import Refusal
from symphony_fl.society.actions import Action, Awarded, Finished, Progress, Send, Watch, Work
from symphony_fl.society.beacons.contract import Bid, Result
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements

GRACE = 5.0  # seconds to wait for a request's outcome after its deadline
HEARTBEAT = 1.0  # seconds between heartbeats for a task in progress
PROGRESS_RATE = 50.0  # partial answers per second, of all tasks together; receivers limit the message rate

Known = Callable[[], Mapping[str, tuple[str, ...]]]
"""Returns the known addresses of every agent in the network, by did:key."""


class SocietyNode:
    """An implementation of `society.interface.Society` for a device, which also answers requests.

    Parameters
    ----------
    member : the protocol core, which only this node may use from now on
    endpoint : an endpoint with the same key, which serves this node until `close`
    known : returns the network's members
    take : called on the endpoint's thread with each task awarded to this agent; `answer` completes it
    inbox : stores feedback on this agent's answers; without it, feedback is rejected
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
        self._timer: asyncio.TimerHandle | None = None
        self._sending: set[asyncio.Task[bool]] = set()
        endpoint.links.handler = self
        self.call(self._set_timer)

    # --- from other threads

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Send a request and wait for its answers; see `interface.Society`.

        `payload` is the serialized task, such as `Question.to_bytes()`, and `seconds` the timeout.
        """
        asked = self._ask(requirements, payload, seconds, answers, watch)
        return self._endpoint.loop.wait(asked, seconds + GRACE)

    def reward(self, result: Result, value: float) -> Bid:
        """Report an answer's reward, and return the bid that won its task; see `interface.Society`."""
        return self.call(lambda: self._member.reward(result.award, value))

    def answer(self, work: Work, payload: bytes | None, adapter: bytes) -> None:
        """Send the requester a task's answer and the adapter's digest. A payload of None abandons the task."""
        digest = work.award.digest
        done = payload is not None
        self._reported.pop(digest, None)
        self.call(
            lambda: self._perform_actions(self._member.answer(digest, payload or b"", adapter, done=done))
        )

    def report_progress(self, work: Work, payload: bytes) -> None:
        """Send `payload`, a serialized partial answer to `work`, without waiting, unless the last was too recent."""
        digest = work.award.digest
        now = time.monotonic()
        if now >= self._reported.get(digest, 0.0) + len(self._reported) / PROGRESS_RATE:
            self._reported[digest] = now
            self._endpoint.loop.call(
                lambda: self._perform_actions(self._member.report_progress(digest, payload))
            )

    def send_feedback(self, agent: str, award: bytes, records: str) -> bool:
        """Send feedback records and return whether the agent confirmed them; see `FeedbackLink.deliver`.

        `agent` is a did:key, `award` the task's `Award.digest`, and `records` JSON.
        """
        assert self._feedback is not None
        return self._endpoint.loop.wait(
            self._feedback.deliver(agent, award, records), CONFIRM_SECONDS + GRACE
        )

    def changed(self) -> None:
        """Register again after this agent's capabilities have changed."""
        self.call(lambda: self._perform_actions(self._member.changed(time.time())))

    def expect_agents(self, dids: Collection[str]) -> None:
        """Start looking for new members in the registries, without waiting; see `Member.expect_agents`."""
        self._endpoint.loop.call(lambda: self._perform_actions(self._member.expect_agents(dids, time.time())))

    def call[T](self, step: Callable[[], T]) -> T:
        """Run a function on the endpoint's thread, where it may access the member, and return its result."""

        async def run_step() -> T:
            return step()

        return self._endpoint.loop.wait(run_step(), GRACE)

    def close(self) -> None:
        """Stop receiving messages. Pending requests end without an answer."""
        self._endpoint.links.handler = None
        self.call(self._stop)

    # --- on the endpoint's thread

    def admits(self, did: str) -> bool:
        """Return whether this did:key belongs to a known agent, which may therefore connect."""
        return did in self._known()

    def receive(self, did: str, kind: str, data: bytes) -> None:
        """Pass a peer's message to the request protocol or the feedback link, counting invalid feedback."""
        if self._feedback is None or kind not in (FEEDBACK, STORED):
            self._perform_actions(self._member.receive(did, kind, data, time.time()))
            return
        try:
            self._feedback.receive(did, kind, data)
        except Refusal as error:
            self._member.refused[error.name] += 1

    async def _ask(
        self, requirements: Requirements, payload: bytes, seconds: float, answers: int, watch: Watch | None
    ) -> tuple[Result, ...]:
        """Start a request with a deadline in `seconds`, and await its results. `watch` receives its progress.

        `payload` is the serialized task, and `answers` the number of agents that should answer it.
        """
        now = time.time()
        request_id = self._member.ask(requirements, payload, now + seconds, now, answers)
        if watch is not None:
            self._watches[request_id] = watch
        self._waiting[request_id] = asyncio.get_running_loop().create_future()
        self._wake()
        return await self._waiting[request_id]

    def _stop(self) -> None:
        """Cancel the protocol's timer, and end all pending requests without results."""
        if self._timer is not None:
            self._timer.cancel()
        for request in list(self._waiting):
            self._finish(request, ())

    def _wake(self) -> None:
        """Run the protocol's due timers, and perform the resulting actions."""
        self._perform_actions(self._member.wake(time.time()))

    def _perform_actions(self, actions: Sequence[Action]) -> None:
        """Carry out the protocol's actions, then reset its timer.

        They send messages, report progress, complete requests, or hand over awarded tasks and start their heartbeats.
        """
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
        self._set_timer()

    def _send_heartbeat(self, work: Work) -> None:
        """Send the requester a heartbeat, and repeat every `HEARTBEAT` seconds until the task ends or is overdue.

        This keeps the requester waiting during a training step or the answer's generation.
        """
        is_open = self._endpoint.links.handler is self and time.time() < work.deadline
        if is_open and (actions := self._member.report_progress(work.award.digest, b"")):
            self._perform_actions(actions)
            asyncio.get_running_loop().call_later(HEARTBEAT, self._send_heartbeat, work)

    def _finish(self, request: int, results: tuple[Result, ...]) -> None:
        """Return `results` to the caller that waits for a request, unless it has given up, and forget the request."""
        self._watches.pop(request, None)
        future = self._waiting.pop(request)
        if not future.done():  # else its caller has given up
            future.set_result(results)

    def _send(self, message: Send) -> None:
        """Send a message in the background, to its own addresses and the known ones; one to this agent loops back."""
        if message.to == self._member.did:  # an agent that runs a registry asks itself, too
            asyncio.get_running_loop().call_soon(self.receive, message.to, message.kind, message.data)
            return
        try:
            named = checked_addresses(list(message.addresses))
        except AddressError:  # the addresses come from another agent
            named = ()
        addresses = tuple(dict.fromkeys((*named, *self._known().get(message.to, ()))))
        task = asyncio.create_task(
            self._endpoint.links.send(message.to, addresses, message.kind, message.data)
        )
        self._sending.add(task)
        task.add_done_callback(self._sending.discard)

    def _set_timer(self) -> None:
        """Replace the timer with one for the protocol's next wake-up time, if it has one."""
        if self._timer is not None:
            self._timer.cancel()
        when = self._member.wake_at()
        if when is not None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(max(0.0, when - time.time()), self._wake)
