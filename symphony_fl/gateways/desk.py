"""The request manager: accepts, clarifies and answers requests, and resumes them after a restart.

A request is persisted before it is acknowledged. Requests that were in progress at a crash are answered
again.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus

from fastapi.concurrency import run_in_threadpool
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from sqlalchemy.exc import OperationalError

from symphony_fl.errors import new_reference
from symphony_fl.gateways.limits.turns import Turns
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.store import (
    COMPLETED,
    FAILED,
    REJECTED,
    UNCLEAR,
    WORKING,
    Entry,
    RequestStore,
    State,
)
from symphony_fl.gateways.trail import Trail
from symphony_fl.gateways.views import StepView, answered_outcome, asked_for, question_outcome, view_of
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.execution import Event, Follow
from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.request import MAX_TEXT, Request, RequestError
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.serving.device_network import DeviceNetwork
from symphony_fl.serving.local_network import LocalNetwork

MOST_OPEN = 256  # open requests in total
MOST_OPEN_EACH = 64  # per author
AT_ONCE = 16  # open requests that run concurrently; agents answer them in batches
AT_ONCE_EACH = 8  # per author
READING = 4  # requests parsed concurrently
LOOK = 0.2  # seconds between polls of a followed request
RETRY = 5.0  # seconds before retrying a failed write of an answer


logger = logging.getLogger(__name__)


class Desk:
    """Accepts requests and schedules their answers, on one event loop.

    Parameters
    ----------
    orchestrator : answers the requests.
    store : persists them.
    answered : called with each completed request.
    judged : called with it in the background once the answer is stored; may be slow.
    agents : the answering network. Authors that contributed more than they consumed are served first.

    Attributes
    ----------
    metrics : the Prometheus registry.
    """

    def __init__(
        self,
        orchestrator: Orchestrator,
        store: RequestStore,
        answered: Callable[[Entry], None],
        judged: Callable[[Entry], None],
        agents: LocalNetwork | DeviceNetwork,
    ) -> None:
        self._on_answered = answered
        self._on_stored = judged
        self._judging: set[asyncio.Task[None]] = set()
        self.agents = agents
        self.orchestrator = orchestrator
        self.store = store
        self.metrics = CollectorRegistry()
        self._seconds = Histogram(
            "symphony_answer_seconds", "Request duration, in seconds", ["state"], registry=self.metrics
        )
        self._replaced = Counter(
            "symphony_replaced_answers", "Answers replaced by the most probable label", registry=self.metrics
        )
        open_requests = Gauge("symphony_open_requests", "Requests in progress", registry=self.metrics)
        open_requests.set_function(lambda: len(self._answering))
        model_seconds = Gauge(
            "symphony_model_seconds", "Model time spent on answers, in seconds", registry=self.metrics
        )
        model_seconds.set_function(lambda: agents.seconds_worked)
        self._open: dict[str, asyncio.Task[Entry]] = {}
        self._trails: dict[str, Trail] = {}  # progress of the running requests
        self._parsing = Turns(READING, 1, MOST_OPEN, MOST_OPEN_EACH, self._get_precedence)
        self._answering = Turns(AT_ONCE, AT_ONCE_EACH, MOST_OPEN, MOST_OPEN_EACH, self._get_precedence)

    async def start(self) -> None:
        """Resume the requests that an earlier process left unfinished."""
        for entry in await run_in_threadpool(self.store.in_state, WORKING):
            self._answering.resume(entry.author)
            self._start_answering(entry)

    async def stop(self) -> None:
        """Cancel the requests in progress. The next `start` resumes them."""
        tasks = [*self._open.values(), *self._judging]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def own(self, author: str, request_id: str) -> Entry:
        """Return an author's request. Unknown requests and those of other authors both fail with 404."""
        entry = self.store.get(request_id)
        if entry is None or entry.author != author:
            raise Refused(HTTPStatus.NOT_FOUND, f"request {request_id[:80]!r} not found")
        return entry

    async def take(
        self, author: str, request: Request, said: Sequence[str] = (), follow: Follow | None = None
    ) -> Entry:
        """Parse and store a request, start answering it in the background, and return it without waiting.

        It is stored as `input-required` if it needs clarifying, or as `rejected` if it cannot be parsed.

        Parameters
        ----------
        said : replies to clarifying questions that were asked elsewhere.
        follow : receives the events of its steps, on any thread.

        Raises
        ------
        Refused
            Too many requests are open, or the request names an unknown agent.
        RequestError
            A reply is too long.
        """
        if any(len(reply) > MAX_TEXT for reply in said):
            raise RequestError(f"answers to questions: must be at most {MAX_TEXT} characters each")
        if request.agent:
            request = replace(request, agent=self._find_agent(request.agent))
        entry = Entry(secrets.token_hex(16), author, WORKING, time.time(), request, tuple(said), {})
        graph = None
        with self._answering.admitted(author):
            try:
                entry, graph = await self.read(author, partial(self._parse_request, entry))
            except RequestError as error:  # store it, so that the author can see the reason
                entry = replace(entry, state=REJECTED, outcome={"answer": str(error)})
            await run_in_threadpool(self.store.add, entry)
        self._start_answering(entry, graph, follow)
        return entry

    def _find_agent(self, name: str) -> str:
        """Return the did:key of the agent with this id or did:key. Fail with 404 if there is none."""
        try:
            return self.agents.run.find_agent(name).did
        except RequestError as error:
            raise Refused(HTTPStatus.NOT_FOUND, str(error)) from None

    async def say(self, entry: Entry, answer: str) -> Entry:
        """Store the reply to a request's clarifying question, and return the updated request.

        It then either has another question or is being answered in the background.

        Raises
        ------
        Refused
            No question is open, the reply is not one of its choices, or too many requests are open.
        """
        if entry.state != UNCLEAR:
            raise Refused(
                HTTPStatus.CONFLICT,
                f"request {entry.id} is {entry.state} and has no clarifying question to answer",
            )
        updated = replace(entry, said=(*entry.said, answer))
        with self._answering.admitted(entry.author):
            try:
                updated, graph = await self.read(entry.author, partial(self._parse_request, updated))
            except RequestError as error:
                raise Refused(HTTPStatus.CONFLICT, str(error)) from None
            if not await run_in_threadpool(self.store.reply, entry, updated):
                raise Refused(HTTPStatus.CONFLICT, f"request {entry.id}: its question was already answered")
        self._start_answering(updated, graph)
        return updated

    async def read[T](self, author: str, reading: Callable[[], T]) -> T:
        """Run a parsing function in a thread, one at a time per author, because long texts are slow.

        Raises
        ------
        Refused
            Too many texts are waiting.
        """
        with self._parsing.admitted(author):
            async with self._parsing.turn(author):
                result = await run_in_threadpool(reading)
        self._parsing.leave(author)
        return result

    async def repeat(self, entry: Entry, step: StepView) -> str:
        """Return today's answer to a step of an earlier request. Nothing is stored.

        Raises
        ------
        Refused
            Too many requests are open.
        """
        request = replace(entry.request, answers=1, agent="")
        graph = TaskGraph((Step(step.skill, (step.question,)),))
        with self._answering.admitted(entry.author):
            async with self._answering.turn(entry.author):
                response = await self.orchestrator.answer(request, graph)
        self._answering.leave(entry.author)
        return response.text

    async def finished(self, entry: Entry) -> Entry:
        """Wait for a request that is being answered, and return its final state; any other is returned as it is.

        Cancelling the wait does not cancel the request.
        """
        task = self._open.get(entry.id)
        return entry if task is None else await asyncio.shield(task)

    def seen(self, entry: Entry) -> Entry:
        """Return a request with the current progress of its steps."""
        trail = self._trails.get(entry.id)
        if entry.state != WORKING or trail is None:
            return entry
        return replace(entry, outcome={"steps": [step.model_dump() for step in trail.steps]})

    async def followed(self, entry: Entry) -> AsyncIterator[Entry]:
        """Yield a request's current state, then every change until it ends."""
        task = self._open.get(entry.id)
        if task is None:  # it may have ended since it was read
            current = await run_in_threadpool(self.store.get, entry.id)
            yield current or entry
            return
        previous = self.seen(entry)
        ended = False
        yield previous
        while not ended:
            await asyncio.wait([task], timeout=LOOK)
            ended = task.done()
            current = task.result() if ended else self.seen(entry)
            if current != previous:
                yield current
            previous = current

    @property
    def at_work(self) -> set[str]:
        """The did:keys of the agents that are answering now."""
        return {agent for trail in list(self._trails.values()) for agent in trail.asked}

    def _parse_request(self, entry: Entry) -> tuple[Entry, TaskGraph | None]:
        """Parse a request. Return it with its clarifying question, or ready to be answered and with its task graph."""
        parsed = self.orchestrator.understand(entry.request, entry.said)
        if isinstance(parsed, ClarifyingQuestion):
            return replace(entry, state=UNCLEAR, outcome=question_outcome(parsed)), None
        return replace(entry, state=WORKING, outcome={}), parsed

    def _start_answering(
        self, entry: Entry, graph: TaskGraph | None = None, follow: Follow | None = None
    ) -> None:
        """Start answering a ready request, or release its slot. Without `graph`, the request is parsed again."""
        if entry.state == WORKING:
            self._open[entry.id] = asyncio.create_task(self._process_request(entry, graph, follow))
        else:
            self._answering.leave(entry.author)

    async def _process_request(self, entry: Entry, graph: TaskGraph | None, follow: Follow | None) -> Entry:
        """Wait for the author's turn, answer the request, persist it and return it. Its slot is always released.

        A completed request is also passed to both callbacks, and its price is charged to the author.
        """
        try:
            async with self._answering.turn(entry.author):
                began = time.perf_counter()
                ended = await self._solve(entry, graph, follow)
                if ended.state == COMPLETED:
                    await run_in_threadpool(self._run_callback, self._on_answered, ended)
                    await run_in_threadpool(self._run_callback, self._charge_author, ended)
                await self._persist(ended)
                if ended.state == COMPLETED:
                    judging = asyncio.create_task(
                        run_in_threadpool(self._run_callback, self._on_stored, ended)
                    )
                    self._judging.add(judging)
                    judging.add_done_callback(self._judging.discard)
                self._seconds.labels(ended.state).observe(time.perf_counter() - began)
                self._replaced.inc(sum(one.replaced for step in view_of(ended).steps for one in step.answers))
                return ended
        finally:
            del self._open[entry.id]
            self._answering.leave(entry.author)

    async def _persist(self, entry: Entry) -> None:
        """Persist a request, retrying until the database is writable. After a crash it is answered again."""
        while True:
            try:
                return await run_in_threadpool(self.store.update, entry)
            except OperationalError:
                logger.exception("request %s: failed to save the answer; retrying", entry.id)
                await asyncio.sleep(RETRY)

    def _charge_author(self, entry: Entry) -> None:
        """Add the total price of a request's answers to its author's consumption."""
        self.agents.worked(entry.author, asked_for(entry))

    def _get_precedence(self, author: str) -> float:
        """Return an author's queue priority: its contributions minus its consumption, at least 0."""
        return self.agents.account(author).precedence

    def _run_callback(self, callback: Callable[[Entry], None], entry: Entry) -> None:
        """Run a post-answer callback. A failure, such as a full disk, is logged and does not affect the answer."""
        try:
            callback(entry)
        except Exception:
            logger.exception("request %s: failed to record feedback from its answers", entry.id)

    async def _solve(self, entry: Entry, graph: TaskGraph | None, follow: Follow | None) -> Entry:
        """Have the agents answer a request, tracking its progress, and return it with its new state, unsaved.

        An internal error fails only this request, with a reference to the log.
        """
        try:
            if graph is None:
                entry, graph = await run_in_threadpool(self._parse_request, entry)
                if graph is None:  # the network's skills changed since the request was accepted
                    return entry
            trail = self._trails[entry.id] = Trail(graph)

            def record(step_index: int, event: Event) -> None:
                """Add a step's event to the request's trail, and pass it to `follow`, if given."""
                trail(step_index, event)
                if follow is not None:
                    follow(step_index, event)

            response = await self.orchestrator.answer(entry.request, graph, record)
            await run_in_threadpool(self.agents.refresh_roster)
        except Exception:
            reference = new_reference()
            logger.exception("%s: request %s", reference, entry.id)
            return replace(
                entry,
                state=FAILED,
                outcome={"answer": f"the request failed; search the gateway's log for {reference}"},
            )
        finally:
            self._trails.pop(entry.id, None)
        state: State = COMPLETED if response.answered else FAILED
        return replace(
            entry, state=state, outcome=answered_outcome(response, trail.steps, self.agents.run.progress)
        )
