"""Agents that find each other, in memory: the same cores as on devices."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pytest

from symphony_fl.society.actions import Work
from symphony_fl.society.beacons.contract import Bid, Terms
from symphony_fl.society.beacons.requester import SILENCE
from symphony_fl.society.in_memory import InMemoryNetwork, Solved
from symphony_fl.society.interface import Society
from symphony_fl.society.matching import Profile
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Choice


class MostConfident:
    """A router that prefers the most confident bid and records its rewards."""

    def __init__(self) -> None:
        self.learnt: list[tuple[str, float | None]] = []

    def rank(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        ranked = sorted(bids, key=lambda bid: -bid.terms.confidence)
        return [Choice(bid, requirements.skills[0], np.zeros(0)) for bid in ranked]

    def learn(self, choice: Choice, reward: float | None) -> None:
        self.learnt.append((choice.bid.provider, reward))


class Line:
    """Agents 0, 1, 2, ... in a line; each can do the skills named, with the confidence named."""

    def __init__(self, *skills: dict[str, float]) -> None:
        self.network = InMemoryNetwork(lambda sender, to: 0.01, self.solve, now=1e9)
        self.router = MostConfident()
        self.silent: set[str] = set()
        self.seconds: dict[str, float] = {}  # time to answer, if it differs from the bid's 0.5 s
        self.members = []
        for number, known in enumerate(skills):

            def offer(wanted: Requirements, left: float, known: dict[str, float] = known) -> Terms | None:
                confidence = known.get(wanted.skills[0])
                return None if confidence is None else Terms(confidence, 1.0, 0.0, 0.5, 1.0)

            self.members.append(Member(bytes([number]) * 32, offer, self.router, lambda did: True))
            self.network.join(self.members[-1])
        profiles = [Profile(frozenset(known)) for known in skills]
        for one, (here, there) in enumerate(zip(self.members, self.members[1:], strict=False)):
            here.neighbours[there.did] = profiles[one + 1]
            there.neighbours[here.did] = profiles[one]

    def solve(self, did: str, work: Work) -> Solved:
        done = None if did in self.silent else True
        return Solved(self.seconds.get(did, 0.5), did.encode() + work.award.payload, bytes(16), done)

    def ask(self, skill: str, answers: int = 1) -> list[str]:
        """Return the agents that answer agent 0's request."""
        society = self.network.as_seen_by(self.members[0].did)
        results = society.ask(Requirements((skill,)), b"?", 30.0, answers)
        dids = [member.did for member in self.members]
        assert all(result.payload == result.provider.encode() + b"?" for result in results)
        return [str(dids.index(result.provider)) for result in results]


def test_a_neighbour_is_found_by_the_smallest_scope_and_a_far_agent_by_a_larger_one() -> None:
    line = Line({}, {"add": 0.5}, {}, {"sort": 0.9}, {})
    assert line.ask("add") == ["1"]
    assert line.ask("sort") == ["3"]
    assert line.ask("sing") == []
    assert not any(member.refused for member in line.members)


def test_a_silent_provider_is_replaced_and_reported_to_the_router() -> None:
    line = Line({}, {"add": 0.9}, {"add": 0.6}, {"add": 0.3})
    best = line.members[1].did
    line.silent.add(best)
    assert line.ask("add", answers=2) == ["2", "3"]
    assert line.router.learnt == [(best, None)]


@pytest.mark.parametrize("providers", [1, 2])
def test_late_providers_without_a_replacement_still_answer(providers):
    line = Line({}, *[{"add": 0.9}] * providers)
    line.seconds = {member.did: 4.0 for member in line.members}
    assert sorted(line.ask("add", answers=providers)) == ["1", "2"][:providers]
    assert line.router.learnt == []


def test_one_spare_bid_replaces_only_one_of_two_late_providers():
    line = Line({}, {"add": 0.9}, {"add": 0.6}, {"add": 0.3})
    line.seconds = {member.did: 4.0 for member in line.members[1:3]}
    assert line.ask("add", answers=2) == ["3", "2"]
    assert line.router.learnt == [(line.members[1].did, None)]


def test_each_provider_answers_or_is_replaced_once_whatever_its_delay():
    for delay in np.arange(0.5, 8.0, 0.1):
        line = Line({}, {"add": 0.9}, {"add": 0.8}, {}, {}, {}, {"add": 0.6}, {}, {"add": 0.5})
        late, silent = line.members[1].did, line.members[2].did
        line.seconds[late] = delay
        line.silent.add(silent)
        answered = line.ask("add", answers=2)
        assert sorted(answered) in (["1", "6"], ["6", "8"])
        missed = [silent] if "1" in answered else [late, silent]
        assert sorted(line.router.learnt) == sorted((did, None) for did in missed)


def test_a_silent_provider_without_a_replacement_ends_the_request_before_its_deadline():
    line = Line({}, {"add": 0.9})
    line.silent.add(line.members[1].did)
    began = line.network.now
    assert line.ask("add") == []
    assert SILENCE < line.network.now - began < 2 * SILENCE  # virtual time
    assert line.router.learnt == [(line.members[1].did, None)]


def test_progress_keeps_a_late_provider_from_being_replaced():
    line, works = Line({}, {"add": 0.9}, {}, {}, {}, {}, {"add": 0.6}), []
    network, asker, provider = line.network, line.members[0].did, line.members[1]
    network._solve = lambda did, work: works.append(work) or Solved(4.0, b"")
    request = network.start(asker, Requirements(("add",)), b"?", 30.0)
    while not works:
        network.step()
    beacons = network.sent["beacon"]
    while network.sent["beacon"] == beacons:  # until the search for a replacement begins
        network.step()
    network.inject(provider.did, *provider.report_progress(works[0].award.digest, b""))
    assert [result.provider for result in network.result(asker, request)] == [provider.did]
    assert len(works) == 1 and line.router.learnt == []


def test_an_answer_is_rewarded_once() -> None:
    line = Line({}, {"add": 0.9})
    society: Society = line.network.as_seen_by(line.members[0].did)
    (result,) = society.ask(Requirements(("add",)), b"?", 30.0)
    society.reward(result, 1.0)
    assert line.router.learnt == [(line.members[1].did, 1.0)]
    with pytest.raises(KeyError):
        society.reward(result, 1.0)


def test_only_the_named_agent_answers():
    line = Line({}, {"add": 0.9}, {"add": 0.1}, {})
    society = line.network.as_seen_by(line.members[0].did)
    (result,) = society.ask(Requirements(("add",), agent=line.members[2].did), b"?", 30.0)
    assert result.provider == line.members[2].did
    assert society.ask(Requirements(("add",), agent=line.members[3].did), b"?", 30.0) == ()


@pytest.mark.parametrize(("sender", "answered"), [(1, True), (2, False)])
def test_only_the_providers_own_progress_extends_its_timeout(sender, answered):
    line, works, events = Line({}, {"add": 0.9}, {}), [], []
    network, asker, provider = line.network, line.members[0].did, line.members[1]
    network._solve = lambda did, work: works.append(work) or Solved(12.0, b"whole")
    request = network.start(asker, Requirements(("add",)), b"?", 60.0, watch=events.append)
    while not works:
        network.step()
    for payload in (b"wh", b"", b"whol"):
        (message,) = provider.report_progress(works[0].award.digest, payload)
        network.inject(line.members[sender].did, message)
        network.run_until(network.now + 3.9)
    assert [result.payload for result in network.result(asker, request)] == [b"whole"] * answered
    assert [event.payload for event in events[1:]] == [b"wh", b"whol"] * answered
