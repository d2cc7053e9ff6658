"""An agent that answers requests and asks others, in one run (`requests`).

The run's first agents keep the registries. Each agent registers once it has measured itself, and finds
the others there.
"""

from __future__ import annotations

import json
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial

from clients.agents.agent import Agent
from clients.agents.answering import RequestAnswering
from clients.transport.endpoint import Endpoint
from clients.transport.feedback_link import FeedbackInbox
from clients.transport.society_node import SocietyNode
from symphony_fl.edge.society import Roster
from symphony_fl.serving.responder import MAX_BATCH
from symphony_fl.society.actions import Watch, Work
from symphony_fl.society.beacons.contract import Result
from symphony_fl.society.discovery.directory import Directory
from symphony_fl.society.discovery.registry import Registry
from symphony_fl.society.member import Member
from symphony_fl.society.offers.accounts import NOTHING, Account
from symphony_fl.society.offers.line import Line
from symphony_fl.society.offers.settlements import Settlements, price
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB
from symphony_fl.storage.folders import write_json

REGISTRIES = 3  # agents that keep one
ROLES = ("compute", "requester")  # of every agent of a run


class RequestServiceError(RuntimeError):
    """The agent cannot ask others now; says why."""


class RequestService:
    """`society.interface.Society` of an agent of a run; it also answers others.

    Parameters
    ----------
    agent : open, with a ledger
    endpoint : the device's
    take : is given the requests that the agent is to answer, on another thread; `solve` answers as many
    """

    def __init__(self, agent: Agent, endpoint: Endpoint, take: Callable[[Work], None]) -> None:
        self._agent = agent
        self._endpoint = endpoint
        self._hand_on = take
        self._answering = RequestAnswering(agent)
        self._known: dict[
            str, tuple[str, ...]
        ] = {}  # replaced, never changed: the endpoint's thread reads it
        self._roster: dict[int, str] = {}
        self._inbox = FeedbackInbox(agent.home.identity)
        self._node: SocietyNode | None = None
        self._router = LinUCB()
        self._line: Line[Work] = Line()
        self._lining = threading.Lock()  # the endpoint's thread adds, the working thread takes
        self._accounts: Mapping[str, Account] = {}  # as of the last evaluation
        self._settling = threading.Lock()
        self._settlements = Settlements(agent.recipe.offers)
        self._settled = agent.home.identity / "settlements.json"  # beside the ledger, for all runs
        if self._settled.is_file():
            self._settlements.load_state(json.loads(self._settled.read_text(encoding="utf-8")))
        self._path = agent.home.folder / "router.json"
        if self._path.is_file():
            self._router.load_state(json.loads(self._path.read_text(encoding="utf-8")))

    def know(self, addresses: Mapping[int, tuple[str, ...]]) -> None:
        """Take the roster as it is in the home now, and where its agents can be reached."""
        roster = self._roster = {int(number): did for number, did in self._agent.state.roster.items()}
        self._known = {did: addresses.get(number, ()) for number, did in roster.items()}
        first = range(min(REGISTRIES, self._agent.recipe.agents))
        if self._node is None and roster.keys() >= set(first):
            self._node = self._join([roster[number] for number in first])

    def evaluated(self) -> None:
        """The agent has measured itself anew."""
        self._answering.evaluated()
        if self._node is not None:
            self._node.changed()
        if self._settlements.unit != "none" and self._agent.ledger is not None:
            with self._settling:
                self._accounts = self._agent.ledger.settled(self._settlements)
                write_json(self._settled, self._settlements.state())

    def solve(self) -> None:
        """Answer the next requests in line as one batch; called once for each that was taken."""
        node = self._node
        if node is None or not self._line:  # an earlier batch took it, or its agent was closed
            return
        with self._lining:
            works = [self._line.take() for _ in range(min(MAX_BATCH, len(self._line)))]
        answers: list[bytes | None] = [None] * len(works)
        adapter = b""
        try:
            tasks = [
                (work.award.payload, work.deadline, partial(node.report_progress, work)) for work in works
            ]
            answers, adapter = self._answering.answer_batch(tasks)
            awards = [work.award for work, answer in zip(works, answers, strict=True) if answer is not None]
            self._inbox.record_answers(awards)
        finally:
            for work, answer in zip(works, answers, strict=True):
                self._answering.waiting.discard(work.award.digest)
                node.answer(work, answer, adapter)
        with self._settling:
            for award in awards:
                self._settlements.worked(award.author, price(self._settlements.unit, self._answering.took))
            write_json(self._settled, self._settlements.state())

    def send_feedback(self, agent: str, award: bytes, records: str) -> bool:
        """See `DeviceService`."""
        return agent in self._known and self._joined().send_feedback(agent, award, records)

    def list_agents(self) -> Roster:
        """See `DeviceService`."""
        scores = {} if self._node is None else self._member.scores
        return [(number, did, scores.get(did, {})) for number, did in sorted(self._roster.items())]

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """See `interface.Society`. Raises RequestServiceError before the agent knows the others."""
        return self._joined().ask(requirements, payload, seconds, answers, watch)

    def reward(self, result: Result, value: float) -> None:
        """See `interface.Society`. What the router has learnt is kept in the home."""
        node = self._joined()
        bid = node.reward(result, value)
        with self._settling:
            write_json(self._path, node.call(self._router.state))
            self._settlements.judged(bid.provider, bid.terms, value)
            write_json(self._settled, self._settlements.state())

    def status(self) -> dict[str, int]:
        """For people: whether a registry has the agent, agents it passes beacons on to, agents that its own registry
        has, milliseconds that its last answer took, refusals by name."""
        try:
            return {} if self._node is None else self._node.call(self._status)
        except TimeoutError:  # on a machine that is busy with other things
            return {}

    def close(self) -> None:
        """Leave the network."""
        if self._node is not None:
            self._node.close()

    def _status(self) -> dict[str, int]:
        member, directory = self._member, self._directory
        found = {"registered": int(directory.registered), "neighbours": len(member.neighbours)}
        if self._answering.took:
            found["last answer, ms"] = round(1000 * self._answering.took)
        refused = Counter(member.refused)
        if member.registry is not None:
            shown = member.registry.status(time.time())
            found["registry"] = shown["agents"]
            refused += Counter(shown["refused"])
        return found | {f"refused {name}": count for name, count in refused.items()}

    def _joined(self) -> SocietyNode:
        if self._node is None:
            raise RequestServiceError("this agent has no peers yet because the run has not started")
        return self._node

    def _join(self, registries: list[str]) -> SocietyNode:
        did = self._agent.did
        self._directory = Directory(registries, lambda now: self._answering.lease(self._endpoint.addresses()))
        registry = Registry(did, registries, lambda did: ROLES if did in self._known else ())
        self._member = Member(
            self._agent.key,
            self._answering.offer,
            self._router,
            lambda did: did in self._known,
            addresses=self._endpoint.addresses,
            directory=self._directory,
            registry=registry if did in registries else None,
        )
        return SocietyNode(self._member, self._endpoint, lambda: self._known, self._take, self._inbox)

    def _take(self, work: Work) -> None:
        self._answering.waiting.add(work.award.digest)
        with self._lining:
            self._line.add(work, self._accounts.get(work.award.author, NOTHING).precedence)
        self._hand_on(work)
