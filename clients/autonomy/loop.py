"""An agent's work in the loop of `symphony_fl/mesh/loop.py`: the rounds of a Flower-driven run, and their reports."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from logging import getLogger
from typing import Any

from clients.agents.agent import Agent
from clients.autonomy.backlog import Backlog
from clients.exchange.replicated import ReplicatedExchange, list_updates
from clients.protocol.report import Report
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.exchange.replication.checkpoint import MAX_HEADER_BYTES, Checkpoint
from symphony_fl.exchange.replication.packets import BlobId
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.replicator import Terms
from symphony_fl.learning.step_hook import Preempted
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.loop import SETTLE_TIMEOUTS as SETTLE_TIMEOUTS
from symphony_fl.mesh.loop import RoundLoop

logger = getLogger("flwr")


class AgentLoop(RoundLoop[Report]):
    """Advance an agent that was opened for an autonomous recipe, with the run's roster."""

    def __init__(
        self,
        agent: Agent,
        assignment: Assignment,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        exchange, options, folder = agent.exchange, agent.recipe.strategy, agent.home.folder
        assert isinstance(exchange, ReplicatedExchange) and isinstance(options, AutonomousOptions)
        self.agent, self.exchange = agent, exchange
        limits = exchange.max_update_bytes, MAX_HEADER_BYTES + 8 * exchange.layout.size
        terms = Terms(exchange.session.run, assignment.operator, exchange.span, *limits, agent.recipe.agents)
        super().__init__(agent.number, agent.key, folder, terms, options, assignment, clock, wall_clock)
        self.replicator.is_pinned = agent.known_keys.pins is not None
        self._needs_scores = agent.recipe.requests and not self._has_scores()
        self.publish()
        self.backlog = Backlog(folder / "backlog.sqlite", options.max_backlog)
        for round, report in sorted(
            agent.state.reports.items()
        ):  # a kill may have come right after the commit
            self.backlog.add("train", round, self._describe(Report(**report)))

    @property
    def round(self) -> int:
        return self.agent.state.round

    @property
    def last_round(self) -> int:
        return self.exchange.last_round

    @property
    def checkpoint(self) -> Checkpoint:
        return self.exchange.checkpoint

    def merge(self, messages: Mapping[str, bytes]) -> None:
        self.agent.metrics = {}
        self.agent.merge(messages, {}, keep=False)
        self.count(self.agent.metrics)

    def read_start(self) -> memoryview:
        return self.agent.initial.astype("<f4", copy=False).data.cast("B")

    def read_rotations(self) -> bytes:
        return self.agent.list_rotations()

    def _list_keys(self) -> dict[int, str]:
        return {int(member): did for member, did in self.agent.state.roster.items()}

    def _list_neighbours(self, number: int) -> Sequence[int]:
        assert self.exchange.topology is not None
        schedule = self.replicator.log.schedule
        neighbours = self.exchange.topology.neighbours(number, 1)
        return [other for other in neighbours if other < schedule.founders or other in schedule.tenures]

    def _has_place(self, number: int) -> bool:
        return number < self.agent.recipe.capacity

    def _list_updates(self) -> dict[BlobId, bytes]:
        return list_updates(self.agent.state)

    def _change_members(self, schedule: Schedule, joiners: Mapping[int, str]) -> None:
        agent, state = self.agent, self.agent.state
        agent.admit({member: did for member, did in joiners.items() if str(member) not in state.roster}, b"")
        if schedule == self.exchange.schedule:
            return
        self.exchange.reschedule(state, schedule)
        for member in schedule.removed:
            agent.reward.forget(member)
        agent.commit()

    def _fold(self, rounds: int) -> None:
        self.exchange.fold(self.agent.state, rounds)

    def _parse_checkpoint(self, data: bytes) -> Checkpoint:
        return Checkpoint.parse(data, self.exchange.layout.size)

    def _load_checkpoint(self, checkpoint: Checkpoint) -> None:
        self.exchange.adopt(self.agent.state, checkpoint)

    def _commit(self) -> None:
        self.agent.commit()

    def _advance(self, round: int) -> Report:
        """Evaluate if the interval has passed or the agent has no scores to bid with; otherwise train `round`."""
        previous, interval = self._own_round, self.agent.recipe.tasks.evaluate_every
        is_due = self.round > 0 and previous % interval == 0 and self.backlog.is_new("evaluate", previous)
        if not (is_due or self._needs_scores):
            return self._train(round)
        self.agent.begin()
        report = self.agent.evaluate(previous)
        self._needs_scores = False
        if is_due:
            self.backlog.add("evaluate", previous, self._describe(report))
        return report

    def _has_scores(self) -> bool:
        """Return whether the ledger has current scores for the run's skills, as after a server's first evaluation."""
        capabilities = None if self.agent.ledger is None else self.agent.ledger.capabilities()
        measured = set() if capabilities is None else {one.skill for one in capabilities.skills}
        return measured >= set(self.agent.recipe.tasks.skills)

    def _train(self, round: int) -> Report:
        """Train and commit a round, offer its update to the peers, and queue its report for the server.

        If the round is preempted, the accumulated counters carry over to the next report.
        """
        self.agent.begin()
        with self.lock:
            counts = self._total_counts()
            self.agent.count(counts | {"seconds/wait": self.clock() - self._idle_since})
            self.counts.clear()
        try:
            report = self.agent.train(round)
        except Preempted:
            self.count(counts)
            raise
        self.publish()
        self.backlog.add("train", round, self._describe(report))
        self._idle_since = self.clock()
        return report

    def _evaluate_final(self, round: int) -> tuple[Report, dict[str, Any]]:
        self.agent.begin()
        self.agent.commit()
        self.agent.count(self._total_counts())
        report = self.agent.evaluate(round)
        logger.info("agent %d: finished after round %d and exported its adapter", self.number, round)
        return report, {"kind": "evaluate", "round": round, **self._describe(report)}

    def _describe(self, report: Report) -> dict[str, Any]:
        """Return a report's JSON fields for the server, with the current Unix time."""
        return {"time": self._wall_clock(), **report.details()}
