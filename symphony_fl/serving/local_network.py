"""Agents of a finished run bid on requests and solve them, in this process.

The messages between them are those of the society, signed and checked; only the wire is missing. All agents share one
model: requests that arrive while it works form the next batch.
"""

from __future__ import annotations

import json
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.learning.feedback.store import FILE
from symphony_fl.learning.generation import Generate, Generated
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.learning.prompts.guidance import Experts
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.base import Stop
from symphony_fl.learning.tasks.task_sampler import write_held_out
from symphony_fl.requests.payload import read_question
from symphony_fl.serving.confidence import read_curve
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.requester import requester_home
from symphony_fl.serving.responder import MAX_BATCH, Order, Responder
from symphony_fl.society.actions import Awarded, Progress, Watch, Work
from symphony_fl.society.beacons.beacon_log import AUTHOR_RATE
from symphony_fl.society.beacons.contract import Result, Terms, digest_of
from symphony_fl.society.in_memory import InMemoryNetwork, Solved
from symphony_fl.society.ledger.copies import LEDGER_FILE
from symphony_fl.society.ledger.store import Ledger
from symphony_fl.society.matching import Profile
from symphony_fl.society.member import Member
from symphony_fl.society.offers.accounts import NOTHING, Account, accounts
from symphony_fl.society.offers.settlements import Settlements, price
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB
from symphony_fl.storage.folders import write_json

LATENCY = 0.001  # seconds that a message takes on the virtual clock
SLOWEST = 20.0  # promised latency as a multiple of the mean; a busy machine has caused such delays
ROUTER_FILE, SETTLEMENTS_FILE = "router.json", "settlements.json"
"""The requester's files of routing statistics and debts."""


@dataclass
class _Call:
    """A call of `LocalNetwork.ask`."""

    requirements: Requirements
    payload: bytes
    deadline: float
    answers: int
    watch: Watch | None
    results: Future[tuple[Result, ...]] = field(default_factory=Future)


class LocalNetwork:
    """`society.interface.Society` of a requester among the agents of a run.

    Parameters
    ----------
    run : the run whose agents answer. The requester's routing statistics persist in its folder.
    quote_documents : whether agents answer from the documents and databases of the run.
    query_databases : whether they answer from the databases anyway, because the owner is asking.

    Attributes
    ----------
    seconds_worked : that the agents' models have taken for their answers so far.
    """

    def __init__(
        self, run: FinishedRun, *, quote_documents: bool = False, query_databases: bool = False
    ) -> None:
        self.run = run
        self._consents = quote_documents, query_databases
        self._calls: deque[_Call] = deque()
        self._awarded: dict[str, list[Work]] = defaultdict(list)  # by agent, until the next batch
        self._beacons: dict[bytes, tuple[int, _Call]] = {}  # request number and call, during a batch
        self._lock = threading.Lock()
        self._taken = run.agents
        self._agents = {agent.did: agent for agent in run.agents}
        self._adapters: dict[str, tuple[Policy, np.ndarray, bytes]] = {}  # agent -> model, vector, its digest
        self._seconds = 1.0  # that an answer takes, on average
        self.seconds_worked = 0.0
        self.home = requester_home(run.folder)
        key = open_key_file(self.home / KEY_FILE).private_key
        self.did = did_from_public_key(public_key_of(key))
        self._router = LinUCB()
        state_file = self.home / ROUTER_FILE
        if state_file.is_file():
            self._router.load_state(json.loads(state_file.read_text(encoding="utf-8")))
        self.settlements = Settlements(run.recipe.offers)
        state_file = self.home / SETTLEMENTS_FILE
        if state_file.is_file():
            self.settlements.load_state(json.loads(state_file.read_text(encoding="utf-8")))
        self._network = InMemoryNetwork(lambda sender, to: LATENCY, self._defer, now=time.time())
        admitted = {self.did, *self._agents}
        requester = Member(key, lambda wanted, left: None, self._router, admitted.__contains__)
        for agent in run.agents:
            member = Member(agent.private_key, self._build_offer(agent.did), LinUCB(), admitted.__contains__)
            requester.neighbours[agent.did] = Profile(frozenset(agent.skills))
            self._network.join(member)
        self._network.join(requester)

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Have the agents bid on and solve the task `payload`; return up to `answers` results within `seconds`.

        Thread-safe, and concurrent calls are generated in one batch. See `society.interface.Society`.
        """
        call = _Call(requirements, payload, time.time() + seconds, answers, watch)
        self._calls.append(call)
        with self._lock:
            while not call.results.done():
                batch = [self._calls.popleft() for _ in range(min(MAX_BATCH, len(self._calls)))]
                try:
                    self._serve(batch)
                except BaseException as error:  # each caller raises it
                    for failed in (one for one in batch if not one.results.done()):
                        failed.results.set_exception(error)
        return call.results.result()

    def _serve(self, calls: Sequence[_Call]) -> None:
        """Run the bidding and generation of these calls together, and resolve their futures.

        The virtual clock stands still while the model works.
        """
        network = self._network
        started = {}
        self._renew()
        self._awarded.clear()
        self._beacons.clear()
        network.run_until(max(network.now + len(calls) / AUTHOR_RATE, time.time()))  # within the beacon limit
        for call in calls:
            seconds = call.deadline - time.time()
            if seconds <= 0:
                call.results.set_result(())
                continue
            watch = partial(self._follow, call)
            try:
                request_id = network.start(
                    self.did, call.requirements, call.payload, seconds, call.answers, watch
                )
                started[self.did, request_id] = call
            except ValueError as error:
                call.results.set_exception(error)
        while not network.finished.keys() >= started.keys():
            network.step()
            if self._awarded:
                network.run_until(network.now + LATENCY / 2)  # the other awards of this instant
            while self._awarded:
                self._solve(*self._awarded.popitem())
        for key, call in started.items():
            call.results.set_result(network.finished.pop(key))

    def _follow(self, call: _Call, event: Awarded | Progress) -> None:
        """Pass an event to the call's watcher, and note the call that newly chosen bids belong to."""
        if isinstance(event, Awarded):
            self._beacons |= {bid.beacon: (event.request, call) for bid in event.bids}
        if call.watch is not None:
            call.watch(event)

    def _build_order(self, work: Work) -> Order:
        """Return an assigned task's question, with its call's deadline and a callback that streams partial answers."""
        request, call = self._beacons[work.award.beacon]
        question = read_question(work.award.payload)
        return Order(question, call.deadline, lambda payload: self._follow(call, Progress(request, payload)))

    def reward(self, result: Result, value: float) -> None:
        """Update the router and the answering agent's credit with an answer's reward, and persist both.

        See `society.interface.Society`.
        """
        with self._lock:
            bid = self._network.members[self.did].reward(result.award, value)
            write_json(self.home / ROUTER_FILE, self._router.state())
            self.settlements.judged(bid.provider, bid.terms, value)
            self._settle()

    def refresh_roster(self) -> None:
        """Do nothing: the agents of a run directory are reloaded before each request."""

    def worked(self, author: str, asked: float) -> None:
        """Charge the price `asked` to the consumption of a request's author, and persist the accounts."""
        with self._lock:
            self.settlements.worked(author, asked)
            self._settle()

    def account(self, did: str) -> Account:
        """Return a participant's contributions and consumption, according to the requester's ledger."""
        by_did = accounts(self.settlements.evidence(self.did), self.did, self.settlements.done)
        return by_did.get(did, NOTHING)

    def _settle(self) -> None:
        """If requests are priced, save the accounts and append the credits that have grown enough to the ledger."""
        if self.settlements.unit == "none":
            return
        key = open_key_file(self.home / KEY_FILE)
        records = self.settlements.records(key.private_key, time.time())
        if records:
            with closing(Ledger(self.home / LEDGER_FILE, key.private_key, key.rotations)) as ledger:
                ledger.append(records)
        write_json(self.home / SETTLEMENTS_FILE, self.settlements.state())

    def _renew(self) -> None:
        """Reload the agents of an ongoing run, so that bids and adapters match the latest evaluation."""
        self.run.renew()
        if self._taken is not self.run.agents:
            self._taken = self.run.agents
            self._agents = {agent.did: agent for agent in self._taken}
            self._adapters.clear()

    def _build_offer(self, did: str) -> Callable[[Requirements, float], Terms | None]:
        """Build an agent's bidding function: it bids on its skills, with its held-out score as confidence."""

        def offer(wanted: Requirements, left: float) -> Terms | None:
            """Return the agent's terms for a task with `left` seconds to its deadline.

            Return None if the task names no skill, or one that the agent lacks.
            """
            agent = self._agents[did]
            if not wanted.skills or not agent.skills.keys() >= set(wanted.skills):
                return None
            promised = min(SLOWEST * self._seconds, 0.9 * left)
            asks = price(self.run.recipe.offers, self._seconds)
            return Terms(min(agent.skills[skill] for skill in wanted.skills), 1.0, 0.0, promised, asks)

        return offer

    def _defer(self, did: str, work: Work) -> Solved:
        """Queue a task for the agent's next batch, and return a placeholder that leaves it unfinished."""
        self._awarded[did].append(work)
        return Solved(0.0, b"", done=None)

    def _solve(self, did: str, works: Sequence[Work]) -> None:
        """Answer an agent's tasks in one batch with its own adapter, send the results, and record the time taken."""
        agent = self._agents[did]
        policy, digest = self._model(did)
        began = time.perf_counter()  # one-time loading does not count towards answer latency
        details = tuple(agent.skills), read_curve(agent.home), Experts(agent.home / FILE)
        responder = Responder(policy, self.run.select_recipe(agent), agent.number, *details, *self._consents)
        answers = responder.answer(list(map(self._build_order, works)))
        took = time.perf_counter() - began
        self._seconds = 0.9 * self._seconds + 0.1 * took / len(works)
        self.seconds_worked += took
        for work, answer in zip(works, answers, strict=True):
            self._network.complete(did, work, Solved(0.0, answer or b"", digest, done=answer is not None))

    def write_tasks(self, did: str, tasks: Sequence[Task]) -> list[Task]:
        """Complete the held-out tasks that this agent's base model has to word."""
        with self._lock:
            return write_held_out(self._model(did)[0], tasks)

    def voice(self, did: str) -> Generate:
        """Return a generation function for this agent, such as for a judge. It shares the model's lock."""

        def generate(
            prompts: Sequence[str],
            *,
            choices: Sequence[str] = (),
            max_new_tokens: int = 64,
            stop: Sequence[Stop] = (),
            seed: int = 0,
        ) -> list[Generated]:
            with self._lock:
                ask = PolicyGeneration(self._model(did)[0])
                return ask(prompts, choices=choices, max_new_tokens=max_new_tokens, stop=stop, seed=seed)

        return generate

    def _model(self, did: str) -> tuple[Policy, bytes]:
        """Load this agent's adapter and return the policy and the adapter's digest."""
        if did not in self._adapters:
            loaded = self.run.policy(self._agents[did])
            vector = loaded.get()
            self._adapters[did] = loaded, vector, digest_of(vector.tobytes())
        policy, vector, digest = self._adapters[did]
        policy.set(vector)
        return policy, digest
