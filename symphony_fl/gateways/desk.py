"""Requests are taken, clarified, answered, and survive a restart.

A request is on disk before its author is told that it was taken. What was being answered when the process died is
answered again.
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
from typing import TypeVar

from fastapi.concurrency import run_in_threadpool
from prometheus_client import CollectorRegistry, Gauge, Histogram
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
from symphony_fl.gateways.views import answered_outcome, asked_for, question_outcome
from symphony_fl.requests.clarification import ClarifyingQuestion
from symphony_fl.requests.execution import Event, Follow
from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.request import MAX_TEXT, Request, RequestError
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.serving.device_network import DeviceNetwork
from symphony_fl.serving.local_network import LocalNetwork

MOST_OPEN, MOST_OPEN_EACH = 256, 64  # requests that are being answered: of all authors, of one
AT_ONCE, AT_ONCE_EACH = 16, 8  # of these, really; agents answer them in batches
READING = 4  # requests that are parsed at a time
LOOK = 0.2  # seconds between two looks at a request that is followed
RETRY = 5.0  # seconds until an answer that could not be kept is written again

T = TypeVar("T")

logger = logging.getLogger(__name__)


class Desk:
    """Takes requests and has them answered; lives in one event loop.

    Parameters
    ----------
    orchestrator : answers them.
    store : keeps them.
    answered : is told of each request that was answered.
    judged : is told of it, too, once its author has the answer; may take its time.
    agents : who answer. Authors who gave them more than they took have their turn first.

    Attributes
    ----------
    metrics : for Prometheus.
    """

    def __init__(
        self,
        orchestrator: Orchestrator,
        store: RequestStore,
        answered: Callable[[Entry], None],
        judged: Callable[[Entry], None],
        agents: LocalNetwork | DeviceNetwork,
    ) -> None:
        self._answered = answered
        self._judged = judged
        self._judging: set[asyncio.Task[None]] = set()
        self.agents = agents
        self.orchestrator = orchestrator
        self.store = store
        self.metrics = CollectorRegistry()
        self._seconds = Histogram(
            "symphony_answer_seconds", "Request duration, in seconds", ["state"], registry=self.metrics
        )
        open_now = Gauge("symphony_open_requests", "Requests in progress", registry=self.metrics)
        open_now.set_function(lambda: len(self._answering))
        worked = Gauge(
            "symphony_model_seconds", "Model time spent on answers, in seconds", registry=self.metrics
        )
        worked.set_function(lambda: agents.seconds_worked)
        self._open: dict[str, asyncio.Task[Entry]] = {}
        self._trails: dict[str, Trail] = {}  # of requests that are being answered
        self._reading = Turns(READING, 1, MOST_OPEN, MOST_OPEN_EACH, self._precedence)
        self._answering = Turns(AT_ONCE, AT_ONCE_EACH, MOST_OPEN, MOST_OPEN_EACH, self._precedence)

    async def start(self) -> None:
        """Go on with what a killed process left."""
        for entry in await run_in_threadpool(self.store.in_state, WORKING):
            self._answering.resume(entry.author)
            self._begin(entry)

    async def stop(self) -> None:
        """Drop what is being answered; the next start takes it up."""
        tasks = [*self._open.values(), *self._judging]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def own(self, author: str, request_id: str) -> Entry:
        """A request of that author. Others' are as unknown to it as those that never were: Refused."""
        entry = self.store.get(request_id)
        if entry is None or entry.author != author:
            raise Refused(HTTPStatus.NOT_FOUND, f"request {request_id[:80]!r} not found")
        return entry

    async def take(
        self, author: str, request: Request, said: Sequence[str] = (), follow: Follow | None = None
    ) -> Entry:
        """Store a request and start on it.

        Parameters
        ----------
        said : answers to clarifying questions that were asked elsewhere.
        follow : receives the events of its steps, on any thread.

        Raises
        ------
        Refused
            Too many are open, or the request names an unknown agent.
        RequestError
            An answer is too long.
        """
        if any(len(one) > MAX_TEXT for one in said):
            raise RequestError(f"answers to questions: must be at most {MAX_TEXT} characters each")
        if request.agent:
            request = replace(request, agent=self._find_agent(request.agent))
        entry = Entry(secrets.token_hex(16), author, WORKING, time.time(), request, tuple(said), {})
        graph = None
        with self._answering.admitted(author):
            try:
                entry, graph = await self.read(author, partial(self._understood, entry))
            except RequestError as error:  # the author sees why, and it stays among the requests
                entry = replace(entry, state=REJECTED, outcome={"answer": str(error)})
            await run_in_threadpool(self.store.add, entry)
        self._begin(entry, graph, follow)
        return entry

    def _find_agent(self, name: str) -> str:
        try:
            return self.agents.run.find_agent(name).did
        except RequestError as error:
            raise Refused(HTTPStatus.NOT_FOUND, str(error)) from None

    async def say(self, entry: Entry, answer: str) -> Entry:
        """Take the answer to the question that is open.

        Raises
        ------
        Refused
            There is none, the answer is none of its choices, or too many requests are open.
        """
        if entry.state != UNCLEAR:
            raise Refused(
                HTTPStatus.CONFLICT,
                f"request {entry.id} is {entry.state} and has no clarifying question to answer",
            )
        told = replace(entry, said=(*entry.said, answer))
        with self._answering.admitted(entry.author):
            try:
                told, graph = await self.read(entry.author, partial(self._understood, told))
            except RequestError as error:
                raise Refused(HTTPStatus.CONFLICT, str(error)) from None
            if not await run_in_threadpool(self.store.reply, entry, told):
                raise Refused(HTTPStatus.CONFLICT, f"request {entry.id}: its question was already answered")
        self._begin(told, graph)
        return told

    async def read(self, author: str, reading: Callable[[], T]) -> T:
        """Have a thread make sense of what someone wrote: one text of each author at a time, long ones take a while.

        Raises
        ------
        Refused
            Too many wait.
        """
        with self._reading.admitted(author):
            async with self._reading.turn(author):
                found = await run_in_threadpool(reading)
        self._reading.leave(author)
        return found

    async def finished(self, entry: Entry) -> Entry:
        """The request when it has been answered, or must be clarified."""
        task = self._open.get(entry.id)
        return entry if task is None else await asyncio.shield(task)

    def seen(self, entry: Entry) -> Entry:
        """The request as it is now, with its steps as far as they are."""
        trail = self._trails.get(entry.id)
        if entry.state != WORKING or trail is None:
            return entry
        return replace(entry, outcome={"steps": [step.model_dump() for step in trail.steps]})

    async def followed(self, entry: Entry) -> AsyncIterator[Entry]:
        """The request as it is now, whenever something has happened to it, and at its end."""
        task = self._open.get(entry.id)
        if task is None:  # it may have ended since it was read
            now = await run_in_threadpool(self.store.get, entry.id)
            yield now or entry
            return
        shown, ended = self.seen(entry), False
        yield shown
        while not ended:
            await asyncio.wait([task], timeout=LOOK)
            ended = task.done()
            now = task.result() if ended else self.seen(entry)
            if now != shown:
                yield now
            shown = now

    @property
    def at_work(self) -> set[str]:
        """did:keys of agents that are answering now."""
        return {agent for trail in list(self._trails.values()) for agent in trail.asked}

    def _understood(self, entry: Entry) -> tuple[Entry, TaskGraph | None]:
        """With the question that it needs; or ready to be answered, and its steps."""
        found = self.orchestrator.understand(entry.request, entry.said)
        if isinstance(found, ClarifyingQuestion):
            return replace(entry, state=UNCLEAR, outcome=question_outcome(found)), None
        return replace(entry, state=WORKING, outcome={}), found

    def _begin(self, entry: Entry, graph: TaskGraph | None = None, follow: Follow | None = None) -> None:
        """graph: its steps; None where they are not known any more."""
        if entry.state == WORKING:
            self._open[entry.id] = asyncio.create_task(self._answer(entry, graph, follow))
        else:
            self._answering.leave(entry.author)

    async def _answer(self, entry: Entry, graph: TaskGraph | None, follow: Follow | None) -> Entry:
        try:
            async with self._answering.turn(entry.author):
                began = time.perf_counter()
                ended = await self._solved(entry, graph, follow)
                if ended.state == COMPLETED:
                    await run_in_threadpool(self._teach, self._answered, ended)
                    await run_in_threadpool(self._teach, self._settle, ended)
                await self._keep(ended)
                if ended.state == COMPLETED:
                    judging = asyncio.create_task(run_in_threadpool(self._teach, self._judged, ended))
                    self._judging.add(judging)
                    judging.add_done_callback(self._judging.discard)
                self._seconds.labels(ended.state).observe(time.perf_counter() - began)
                return ended
        finally:
            del self._open[entry.id]
            self._answering.leave(entry.author)

    async def _keep(self, entry: Entry) -> None:
        """Its author waits for as long as the database cannot be written; killed meanwhile, it is answered again."""
        while True:
            try:
                return await run_in_threadpool(self.store.update, entry)
            except OperationalError:
                logger.exception("request %s: failed to save the answer; retrying", entry.id)
                await asyncio.sleep(RETRY)

    def _settle(self, entry: Entry) -> None:
        self.agents.worked(entry.author, asked_for(entry))

    def _precedence(self, author: str) -> float:
        return self.agents.account(author).precedence

    def _teach(self, how: Callable[[Entry], None], entry: Entry) -> None:
        """An answer is one even where nothing can be learnt from it, as on a full disk."""
        try:
            how(entry)
        except Exception:
            logger.exception("request %s: failed to record feedback from its answers", entry.id)

    async def _solved(self, entry: Entry, graph: TaskGraph | None, follow: Follow | None) -> Entry:
        """A failure of ours ends this request, not the gateway; its author gets a reference to the log."""
        try:
            if graph is None:
                entry, graph = await run_in_threadpool(self._understood, entry)
                if graph is None:  # the network's skills have changed since it was taken
                    return entry
            trail = self._trails[entry.id] = Trail(graph)

            def record(number: int, event: Event) -> None:
                trail(number, event)
                if follow is not None:
                    follow(number, event)

            response = await self.orchestrator.answer(entry.request, graph, record)
            if isinstance(self.agents, DeviceNetwork):
                await run_in_threadpool(self.agents.run.renew)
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
