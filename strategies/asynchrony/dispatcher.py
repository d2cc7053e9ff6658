"""Delivery of asynchronous jobs, with retries until each agent replies.

Every failure is retried, which is safe because requests are idempotent. Flower loses the messages of a node that
dies, and agents sleep, restart under other node ids, or reply too late. A message's time-to-live equals its timeout,
so it cannot be delivered after its retry was sent. No call blocks: `turn` does only the work that is due.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from logging import INFO, WARNING

from flwr.app import ConfigRecord, Message, RecordDict
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import CONFIG, MAIL, NEWEST, ROUND, pack_envelopes
from strategies.grids.adaptive_timeouts import AdaptiveTimeouts
from strategies.members.introduction import Member
from strategies.recorder import Recorder, Report
from strategies.roster import Roster

REFRESH_SECONDS = 3.0  # interval between roster refreshes
BACKOFF_SECONDS = 1.0  # retry delay, doubled with every failure
MOST_BACKOFF = 60.0
PATIENCE = 3  # consecutive failures after which an agent counts as absent


@dataclass
class Job:
    """A request to an agent, with its delivery state.

    Attributes
    ----------
    kind : Flower's message type, train or evaluate
    number : the requested round: the agent's own (train) or the network's (evaluate)
    mail : label -> envelope, fixed when the job starts so that retries deliver the same
    newest : the highest round that any agent had started at that time
    rounds : the network rounds that an evaluation counts for
    failures : the number of failed attempts
    broken : whether the agent itself caused the last failure, such as by raising an exception
    """

    kind: str
    number: int
    mail: Mapping[str, bytes]
    newest: int
    rounds: tuple[int, ...] = ()
    failures: int = 0
    broken: bool = False
    sent: str | None = None  # Flower's id of the message in flight
    node: int = 0
    first: float | None = None  # first attempt, timeout and next retry, in monotonic seconds
    until: float = 0.0
    again: float = 0.0


@dataclass
class Answer:
    """A job's validated reply."""

    job: Job
    report: Report
    message: Message


class Dispatcher:
    """A dispatcher that runs one job per agent at a time.

    Parameters
    ----------
    grid : Flower's grid
    roster, recorder, timeouts : the run's components
    config : the settings sent with every message
    introduction : (agent, round) -> the roster fields to send with that job
    """

    def __init__(
        self,
        grid: Grid,
        roster: Roster,
        recorder: Recorder,
        timeouts: AdaptiveTimeouts,
        config: ConfigRecord,
        introduction: Callable[[int, int], Mapping[str, str | bytes]],
    ) -> None:
        self.jobs: dict[int, Job] = {}
        self.answers: dict[int, Answer] = {}
        self.last_sign = time.monotonic()  # time of the last valid reply
        self._grid = grid
        self._roster = roster
        self._recorder = recorder
        self._timeouts = timeouts
        self._config = config
        self._introduction = introduction
        self._sent: dict[str, int] = {}  # messages in flight: Flower's id -> agent
        self._next_refresh = 0.0

    def begin(self, agent: int, job: Job) -> None:
        """Queue a job, which the next `turn` sends. Raises ValueError if the agent already has one."""
        if agent in self.jobs:
            raise ValueError(f"agent {agent} already has a job")
        self.jobs[agent] = job

    def take(self, agent: int) -> Answer:
        """Remove and return an agent's answer, freeing it for another job."""
        del self.jobs[agent]
        return self.answers.pop(agent)

    def away(self) -> set[int]:
        """Return the agents that are no longer waited for, because their unanswered job failed at least three times."""
        return {
            agent
            for agent, job in self.jobs.items()
            if job.failures >= PATIENCE and agent not in self.answers
        }

    def hopeless(self) -> bool:
        """Return whether every job has failed repeatedly, last with an error from its own agent."""
        return bool(self.jobs) and all(
            agent in self.away() and job.broken for agent, job in self.jobs.items()
        )

    def turn(self) -> bool:
        """Handshake with new nodes, send the due messages and collect replies. Return whether any arrived."""
        now = time.monotonic()
        if now >= self._next_refresh:
            self._next_refresh = now + REFRESH_SECONDS
            self._roster.refresh(self._grid)
        has_handshakes = self._roster.hear(self._grid)
        members = {member.agent: member for member in self._roster.members()}
        present = {member.agent for member in self._roster.present()}
        for agent, job in self.jobs.items():
            if agent not in self.answers:
                self._advance_job(job, members[agent], agent in present, now)
        return self._collect_replies() or has_handshakes

    def _advance_job(self, job: Job, member: Member, present: bool, now: float) -> None:
        """Send an unanswered job if it is due or its agent has a new node; count a timeout or absence as a failure.

        `present` is whether the agent is connected.
        """
        moved = job.node not in (0, member.node)
        if job.sent is not None and moved:
            log(INFO, "agent %d reconnected with a new node ID", member.agent)
            self._abandon_message(job)
            job.again = now
        if job.sent is not None:
            if now > job.until:
                self._record_failure(member.agent, job, "no answer in time")
        elif present and (now >= job.again or moved):
            self._send(job, member, now)
        elif now >= job.again:
            self._record_failure(member.agent, job, "not connected")

    def _send(self, job: Job, member: Member, now: float) -> None:
        """Push a job's message with the agent's adaptive timeout, and count its bytes. A rejected push is a failure."""
        roster_fields = self._introduction(member.agent, job.number)
        config = ConfigRecord({**self._config, ROUND: job.number, NEWEST: job.newest, **roster_fields})
        content = RecordDict({CONFIG: config, MAIL: pack_envelopes(job.mail)})
        seconds = self._timeouts.of(member.agent, job.kind, job.failures)
        message = Message(content, member.node, job.kind, ttl=seconds)
        job.node = member.node
        job.sent = self._push(message)
        if job.sent is None:
            self._record_failure(member.agent, job, "its node is not registered with Flower")
            return
        self._sent[job.sent] = member.agent
        job.first = now if job.first is None else job.first
        job.until = now + seconds
        self._recorder.message(member.agent, message)

    def _push(self, message: Message) -> str | None:
        """Push a message and return its id, or None if Flower rejected it."""
        ids = list(self._grid.push_messages([message]))
        return ids[0] or None if ids else None

    def _collect_replies(self) -> bool:
        """Pull and handle the available replies without waiting, and return whether there were any."""
        replies = list(self._grid.pull_messages(list(self._sent))) if self._sent else []
        for reply in replies:
            agent = self._sent.pop(reply.metadata.reply_to_message_id, None)
            if agent is not None:
                self._handle_reply(agent, reply)
        return bool(replies)

    def _handle_reply(self, agent: int, reply: Message) -> None:
        """Store a valid reply in `answers` and record its latency, or else schedule the job's retry."""
        job = self.jobs[agent]
        job.sent = None
        report = self._recorder.read(job.kind, job.number, agent, reply)
        if report is None:
            self._record_failure(
                agent, job, "failed", broken=not reply.has_error() or _is_client_error(reply)
            )
            return
        now = time.monotonic()
        self.last_sign = now
        assert job.first is not None
        self._timeouts.answered(agent, job.kind, now - job.first)
        self.answers[agent] = Answer(job, report, reply)

    def _record_failure(self, agent: int, job: Job, reason: str, broken: bool = False) -> None:
        """Log a failed attempt, abandon its message and schedule a retry with exponential backoff.

        `broken` means that the agent itself caused the failure, not its connection.
        """
        self._abandon_message(job)
        job.failures += 1
        job.broken = broken
        pause = min(MOST_BACKOFF, BACKOFF_SECONDS * 2.0 ** min(job.failures - 1, 16))
        job.again = time.monotonic() + pause
        log(WARNING, "agent %d: %s; retrying in %.0f s (failure %d)", agent, reason, pause, job.failures)

    def _abandon_message(self, job: Job) -> None:
        """Abandon the message in flight, so that a late reply to it is ignored."""
        if job.sent is not None:
            self._sent.pop(job.sent, None)
            job.sent = None


def _is_client_error(reply: Message) -> bool:
    """Return whether an error comes from the ClientApp (codes 1 and 2) rather than from a lost node."""
    return reply.error.code in (1, 2)
