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
    """What came of a task. seconds: that it took. done: False where the agent gives up; None where it never answers."""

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
        """See `interface.Society`."""
        request = self._network.start(self._did, requirements, payload, seconds, answers, watch)
        return self._network.result(self._did, request)

    def reward(self, result: Result, value: float) -> None:
        """See `interface.Society`."""
        self._network.members[self._did].reward(result.award, value)


class InMemoryNetwork:
    """Delivers messages between members, each after its latency, and has their tasks solved.

    Parameters
    ----------
    latency : (from, to) -> seconds that a message takes
    solve : (did:key of the provider, task) -> what comes of it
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
        self._order = itertools.count()  # of events at the same instant
        self._alarms: dict[str, float] = {}  # agent -> when it is woken
        self._watches: dict[tuple[str, int], Watch] = {}  # of requests that are under way

    def join(self, member: Member) -> None:
        """From now on messages reach it."""
        self.members[member.did] = member
        self._set_alarm(member)

    def leave(self, did: str) -> None:
        """It is gone without a word; messages to it are lost."""
        del self.members[did]

    def as_seen_by(self, did: str) -> InMemorySociety:
        """What the rest of the program needs of that member."""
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
        """Have that agent ask; the number of its request. Several may be under way."""
        member = self.members[did]
        request = member.ask(requirements, payload, self.now + seconds, self.now, answers)
        if watch is not None:
            self._watches[did, request] = watch
        self._set_alarm(member)
        return request

    def result(self, did: str, request: int) -> tuple[Result, ...]:
        """Run the clock until that request is over; its answers, once."""
        while (did, request) not in self.finished:
            self.step()
        return self.finished.pop((did, request))

    def run_until(self, when: float) -> None:
        """Let the clock reach `when`."""
        while self._events and self._events[0][0] <= when:
            self.step()
        self.now = max(self.now, when)

    def step(self) -> None:
        """The next event."""
        self.now, _, happen = heapq.heappop(self._events)
        happen()

    def inject(self, sender: str, message: Send) -> None:
        """Bring a message to its recipient as if that agent had sent it."""
        self.sent[message.kind] += 1
        self.sent_bytes[message.kind] += len(message.data)
        self._later(self._latency(sender, message.to), lambda: self._deliver(sender, message))

    def _deliver(self, sender: str, message: Send) -> None:
        member = self.members.get(message.to)
        if member is not None:
            self._do(member, member.receive(sender, message.kind, message.data, self.now))

    def _do(self, member: Member, actions: list[Action]) -> None:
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
                self._work(member, action)
        self._set_alarm(member)

    def _work(self, member: Member, work: Work) -> None:
        self.complete(member.did, work, self._solve(member.did, work))

    def complete(self, did: str, work: Work, solved: Solved) -> None:
        """Have an agent answer a task. Call it for a task that `solve` deferred by `done=None`."""
        member = self.members[did]
        done = solved.done
        if done is None:
            return

        def answer() -> None:
            self._do(member, member.answer(work.award.digest, solved.payload, solved.adapter, done=done))

        self._later(solved.seconds, answer)

    def _set_alarm(self, member: Member) -> None:
        when = member.wake_at()
        if when is None or self._alarms.get(member.did, when + 1) <= when:
            return
        self._alarms[member.did] = when
        self._at(max(self.now, when), lambda: self._wake(member, when))

    def _wake(self, member: Member, when: float) -> None:
        if self._alarms.get(member.did) == when:
            del self._alarms[member.did]
        self._do(member, member.wake(self.now))

    def _later(self, seconds: float, happen: Callable[[], None]) -> None:
        self._at(self.now + seconds, happen)

    def _at(self, when: float, happen: Callable[[], None]) -> None:
        heapq.heappush(self._events, (when, next(self._order), happen))
