"""A society in one process, on a virtual clock: a discrete-event simulation of messages and work."""

from __future__ import annotations

import heapq
import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from symphony_fl.society.actions import Action, Awarded, Finished, Progress, Send, Watch, Work
from symphony_fl.society.beacons.contract import Result
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements


@dataclass(frozen=True)
class Solved:
    """A task's outcome and duration in `seconds`. `done` is False if abandoned, and None if never answered."""

    seconds: float
    payload: bytes
    adapter: bytes = b""
    done: bool | None = True


class InMemorySociety:
    """`interface.Society` of one member of a network in memory; each call runs the network's clock."""

    def __init__(self, network: InMemoryNetwork, did: str) -> None:
        self._network = network
        self._did = did

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Submit a task, advance the virtual clock until it ends, and return the answers; see `interface.Society`."""
        request = self._network.start(self._did, requirements, payload, seconds, answers, watch)
        return self._network.result(self._did, request)

    def reward(self, result: Result, value: float) -> None:
        """Report an answer's reward to the router; see `interface.Society`."""
        self._network.members[self._did].reward(result.award, value)


class InMemoryNetwork:
    """A simulated network that delivers messages after their latency and runs the members' tasks.

    Parameters
    ----------
    latency : (from, to) -> seconds that a message takes
    solve : (did:key of the provider, task) -> its outcome
    now : seconds since 1970 at which the clock begins

    Attributes
    ----------
    sent, sent_bytes : messages and their bytes by kind.
    finished : results by request, until they are taken.
    """

    def __init__(
        self, latency: Callable[[str, str], float], solve: Callable[[str, Work], Solved], now: float = 0.0
    ) -> None:
        self.now = now
        self.members: dict[str, Member] = {}
        self.sent: Counter[str] = Counter()
        self.sent_bytes: Counter[str] = Counter()
        self.finished: dict[tuple[str, int], tuple[Result, ...]] = {}
        self._latency = latency
        self._solve = solve
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()  # breaks ties between simultaneous events
        self._timers: dict[str, float] = {}  # agent -> time of its next wake
        self._watches: dict[tuple[str, int], Watch] = {}  # of requests that are under way

    def join(self, member: Member) -> None:
        """Add a member to the network."""
        self.members[member.did] = member
        self._set_timer(member)

    def leave(self, did: str) -> None:
        """Remove a member without notice. Messages to it are lost."""
        del self.members[did]

    def as_seen_by(self, did: str) -> InMemorySociety:
        """Return a member's `Society` interface."""
        return InMemorySociety(self, did)

    def start(
        self,
        did: str,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> int:
        """Open a request from the agent `did`, due in `seconds`, and return its id for `result`.

        The clock does not advance, so several requests may be open at once. `payload` is the task itself; see
        `interface.Society.ask` for it and the other arguments.
        """
        member = self.members[did]
        request = member.ask(requirements, payload, self.now + seconds, self.now, answers)
        if watch is not None:
            self._watches[did, request] = watch
        self._set_timer(member)
        return request

    def result(self, did: str, request: int) -> tuple[Result, ...]:
        """Advance the clock until a request has ended, then remove and return its answers."""
        while (did, request) not in self.finished:
            self.step()
        return self.finished.pop((did, request))

    def run_until(self, when: float) -> None:
        """Process all events up to the time `when`, and advance the clock to it."""
        while self._events and self._events[0][0] <= when:
            self.step()
        self.now = max(self.now, when)

    def step(self) -> None:
        """Advance the clock to the next event and process it. Raises IndexError if none is scheduled."""
        self.now, _, callback = heapq.heappop(self._events)
        callback()

    def inject(self, sender: str, message: Send) -> None:
        """Count a message from `sender` as sent, and schedule its delivery after the link's latency."""
        self.sent[message.kind] += 1
        self.sent_bytes[message.kind] += len(message.data)
        self._schedule_after(self._latency(sender, message.to), lambda: self._deliver(sender, message))

    def _deliver(self, sender: str, message: Send) -> None:
        """Pass a message to its recipient and perform the resulting actions. It is lost if the recipient has left."""
        member = self.members.get(message.to)
        if member is not None:
            self._perform_actions(member, member.receive(sender, message.kind, message.data, self.now))

    def _perform_actions(self, member: Member, actions: list[Action]) -> None:
        """Send a member's messages, notify watchers, store results and start tasks, then reschedule its timer.

        Does nothing if the member has left.
        """
        if member.did not in self.members:  # it left meanwhile
            return
        for action in actions:
            if isinstance(action, Send):
                self.inject(member.did, action)
            elif isinstance(action, Awarded | Progress):
                if (member.did, action.request) in self._watches:
                    self._watches[member.did, action.request](action)
            elif isinstance(action, Finished):
                self._watches.pop((member.did, action.request), None)
                self.finished[member.did, action.request] = action.results
            else:
                self._run_task(member, action)
        self._set_timer(member)

    def _run_task(self, member: Member, work: Work) -> None:
        """Call `solve` now, and schedule the answer after the duration that it reports."""
        self.complete(member.did, work, self._solve(member.did, work))

    def complete(self, did: str, work: Work, solved: Solved) -> None:
        """Schedule an agent's answer to a task `solved.seconds` from now, or do nothing if `solved.done` is None.

        Call it later for a task that `solve` deferred in that way.
        """
        member = self.members[did]
        done = solved.done
        if done is None:
            return

        def answer() -> None:
            self._perform_actions(
                member, member.answer(work.award.digest, solved.payload, solved.adapter, done=done)
            )

        self._schedule_after(solved.seconds, answer)

    def _set_timer(self, member: Member) -> None:
        """Schedule a member's next `wake`, unless it needs none or one is already due no later."""
        when = member.wake_at()
        if when is None or self._timers.get(member.did, when + 1) <= when:
            return
        self._timers[member.did] = when
        self._schedule_at(max(self.now, when), lambda: self._wake(member, when))

    def _wake(self, member: Member, when: float) -> None:
        """Fire the member's timer that was set for `when`, and perform the resulting actions."""
        if self._timers.get(member.did) == when:
            del self._timers[member.did]
        self._perform_actions(member, member.wake(self.now))

    def _schedule_after(self, seconds: float, callback: Callable[[], None]) -> None:
        self._schedule_at(self.now + seconds, callback)

    def _schedule_at(self, when: float, callback: Callable[[], None]) -> None:
        """Queue `callback` for the virtual time `when`, in seconds. Callbacks of equal time run in the order queued."""
        heapq.heappush(self._events, (when, next(self._order), callback))
