"""An agent's handling of requests in one run (`requests`): answering them and asking other agents.

The run's first agents host the registries. Each agent registers after its first evaluation, and discovers the others
there.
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
from clients.transport.feedback_link import FeedbackInbox
from clients.transport.society_node import SocietyNode
from symphony_fl.edge.society import Roster
from symphony_fl.mesh.endpoint import Endpoint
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

REGISTRIES = 3  # number of agents that host a registry
ROLES = ("compute", "requester")  # the roles of every agent in a run


class RequestServiceError(RuntimeError):
    """The agent cannot send requests yet."""


class RequestService:
    """An implementation of `society.interface.Society` for an agent in a run, which also answers requests.

    Parameters
    ----------
    agent : the opened agent, with a ledger
    endpoint : the device's endpoint
    take : called on another thread with each request that the agent must answer; call `solve` once for each
    """

    def __init__(self, agent: Agent, endpoint: Endpoint, take: Callable[[Work], None]) -> None:
        self._agent = agent
        self._endpoint = endpoint
        self._notify_worker = take
        self._answering = RequestAnswering(agent)
        # Replaced, never mutated, because the endpoint's thread reads it.
        self._known: dict[str, tuple[str, ...]] = {}
        self._roster: dict[int, str] = {}
        self._inbox = FeedbackInbox(agent.home.identity)
        self._node: SocietyNode | None = None
        self._router = LinUCB()
        self._queue: Line[Work] = Line()
        self._queue_lock = threading.Lock()  # the endpoint's thread adds, the worker thread takes
        self._accounts: Mapping[str, Account] = {}  # as of the last evaluation
        self._settlement_lock = threading.Lock()
        self._settlements = Settlements(agent.recipe.offers)
        self._settlements_path = (
            agent.home.identity / "settlements.json"
        )  # shared by all runs, like the ledger
        if self._settlements_path.is_file():
            self._settlements.load_state(json.loads(self._settlements_path.read_text(encoding="utf-8")))
        self._path = agent.home.folder / "router.json"
        if self._path.is_file():
            self._router.load_state(json.loads(self._path.read_text(encoding="utf-8")))

    def know(self, addresses: Mapping[int, tuple[str, ...]]) -> None:
        """Refresh the unrevoked agents and their addresses, and start serving once the registries' keys are known."""
        roster = {int(agent_id): did for agent_id, did in self._agent.state.roster.items()}
        removed = self._agent.exchange.list_removed()
        self._roster = {agent_id: did for agent_id, did in roster.items() if agent_id not in removed}
        new_members = set(self._roster.values()).difference(() if self._node is None else self._known)
        self._known = {did: addresses.get(agent_id, ()) for agent_id, did in self._roster.items()}
        first = range(min(REGISTRIES, self._agent.recipe.agents))
        if self._node is None and roster.keys() >= set(first):
            self._node = self._join([roster[agent_id] for agent_id in first])
        if self._node is not None and new_members:
            self._node.expect_agents(new_members)

    def evaluated(self) -> None:
        """Publish a new evaluation's scores, and update the accounts from the ledger."""
        self._answering.evaluated()
        if self._node is not None:
            self._node.changed()
        if self._settlements.unit != "none" and self._agent.ledger is not None:
            with self._settlement_lock:
                self._accounts = self._agent.ledger.settled(self._settlements)
                write_json(self._settlements_path, self._settlements.state())

    def solve(self) -> None:
        """Answer up to `MAX_BATCH` queued requests, send the answers and persist the credit for them.

        Called once per request, so the queue may be empty. If generation fails, the tasks are abandoned and the error
        propagates.
        """
        node = self._node
        if node is None or not self._queue:  # an earlier batch took it, or its agent was closed
            return
        with self._queue_lock:
            works = [self._queue.take() for _ in range(min(MAX_BATCH, len(self._queue)))]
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
        if not awards:
            return
        with self._settlement_lock:
            for award in awards:
                self._settlements.worked(award.author, price(self._settlements.unit, self._answering.took))
            write_json(self._settlements_path, self._settlements.state())

    def send_feedback(self, agent: str, award: bytes, records: str) -> bool:
        """Send feedback on the answer with id `award` to the did:key that gave it, and return whether it was stored.

        `records` is a JSON array of feedback records. Raises RequestServiceError before the run has started.
        """
        return agent in self._known and self._require_node().send_feedback(agent, award, records)

    def list_agents(self) -> Roster:
        """List each agent's index, did:key and known scores; see `DeviceService`."""
        scores = {} if self._node is None else self._member.scores
        return [(agent_id, did, scores.get(did, {})) for agent_id, did in sorted(self._roster.items())]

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
        Raises RequestServiceError before the agent knows its peers.
        """
        return self._require_node().ask(requirements, payload, seconds, answers, watch)

    def reward(self, result: Result, value: float) -> None:
        """Report an answer's reward, and persist the router and the accounts; see `interface.Society`."""
        node = self._require_node()
        bid = node.reward(result, value)
        with self._settlement_lock:
            write_json(self._path, node.call(self._router.state))
            self._settlements.judged(bid.provider, bid.terms, value)
            write_json(self._settlements_path, self._settlements.state())

    def status(self) -> dict[str, int]:
        """Return status counters for display.

        They give whether the agent is registered, its beacon neighbours, the size of its own registry, the latency of
        its last answer in milliseconds, and rejections by name.
        """
        try:
            return {} if self._node is None else self._node.call(self._collect_status)
        except TimeoutError:  # the machine is overloaded
            return {}

    def close(self) -> None:
        """Stop sending and receiving requests. Pending ones end without an answer."""
        if self._node is not None:
            self._node.close()

    def _collect_status(self) -> dict[str, int]:
        """Return the counters of `status`. Must run on the endpoint's thread."""
        member = self._member
        directory = self._directory
        counters = {"registered": int(directory.registered), "neighbours": len(member.neighbours)}
        if self._answering.took:
            counters["last answer, ms"] = round(1000 * self._answering.took)
        rejections = Counter(member.refused)
        if member.registry is not None:
            registry_status = member.registry.status(time.time())
            counters["registry"] = registry_status["agents"]
            rejections += Counter(registry_status["refused"])
        return counters | {f"refused {name}": count for name, count in rejections.items()}

    def _require_node(self) -> SocietyNode:
        """Return the request protocol's node. Raises RequestServiceError before the agent knows its peers."""
        if self._node is None:
            raise RequestServiceError("this agent has no peers yet because the run has not started")
        return self._node

    def _join(self, registries: list[str]) -> SocietyNode:
        """Start the request protocol with these did:keys as registries, hosting one if this agent is among them."""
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
        return SocietyNode(self._member, self._endpoint, lambda: self._known, self._enqueue, self._inbox)

    def _enqueue(self, work: Work) -> None:
        """Queue an awarded task, prioritized by its requester's account, and notify the working thread."""
        self._answering.waiting.add(work.award.digest)
        with self._queue_lock:
            self._queue.add(work, self._accounts.get(work.award.author, NOTHING).precedence)
        self._notify_worker(work)
