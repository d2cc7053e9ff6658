"""An agent's work in the loop of `symphony_fl/mesh/loop.py`: the rounds of a Flower-driven run, and their reports."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping, Sequence
from logging import getLogger
from typing import Any

import numpy as np

from clients.agents.agent import Agent
from clients.autonomy.backlog import Backlog
from clients.autonomy.finished import choose_final_adapter
from clients.exchange.replicated import ReplicatedExchange, list_updates
from clients.protocol.report import Report
from symphony_fl.build.weights import compute_weight
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.edge.problems import classify_failure
from symphony_fl.exchange.messages.envelope import read_header
from symphony_fl.exchange.replication.checkpoint import MAX_HEADER_BYTES, Checkpoint
from symphony_fl.exchange.replication.packets import BlobId
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.exchange.replication.replicator import Terms
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.attendance import Stamps
from symphony_fl.mesh.loop import RoundLoop
from symphony_fl.mesh.pace import FAILED, is_slower
from symphony_fl.mesh.progress import MemberRounds

MIN_WORK = 1 / 3  # the least share of its steps that a slow agent takes
MAX_WEIGHT = 1.5  # of an update that makes up for lost rounds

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
        exchange = agent.exchange
        options = agent.recipe.strategy
        folder = agent.home.folder
        assert isinstance(exchange, ReplicatedExchange) and isinstance(options, AutonomousOptions)
        self.agent = agent
        self.exchange = exchange
        limits = exchange.max_update_bytes, MAX_HEADER_BYTES + 8 * exchange.layout.size
        terms = Terms(exchange.session.run, assignment.operator, exchange.span, *limits, agent.recipe.agents)
        super().__init__(agent.number, agent.key, folder, terms, options, assignment, clock, wall_clock)
        self.replicator.is_pinned = agent.known_keys.pins is not None
        if exchange.mixed:
            cohort = bytes([agent.recipe.cohort]) + agent.base
            self.replicator.status = self.replicator.status._replace(cohort=cohort)
        self.wait_limit = agent.recipe.limits.round_timeout if options.max_wait else 0.0
        self._evaluated = 0  # the last round whose evaluation was attempted
        self._needs_scores = agent.recipe.requests and not self._has_scores()
        self.publish()
        self.announce(paused=False)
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

    def _read_stamps(self, blob: BlobId, data: bytes) -> Stamps:
        return {blob[:2]: read_header(data).heard}

    def _describe_failure(self, error: Exception) -> str:
        return f"{classify_failure(error)}; see its logs/agent.log"

    def _change_members(self, schedule: Schedule, joiners: Mapping[int, str]) -> None:
        agent = self.agent
        state = self.agent.state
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

    def _advance(self, round: int) -> Report | None:
        """Evaluate if the interval has passed or the agent has no scores to bid with; otherwise train `round`."""
        previous = self._own_round
        interval = self.agent.recipe.tasks.evaluate_every
        is_due = (
            self.round > self._evaluated
            and previous % interval == 0
            and self.backlog.is_new("evaluate", previous)
        )
        if not (is_due or self._needs_scores):
            return self._train(round)
        self.agent.begin()
        try:
            report = self.agent.evaluate(previous)
        except Exception as error:
            report = None
            self._note_failed_evaluation(previous, error)
        self._needs_scores = False
        self._evaluated = previous
        if is_due and report is not None:
            self.backlog.add("evaluate", previous, self._describe(report))
        return report

    def _has_scores(self) -> bool:
        """Return whether the ledger has current scores for the run's skills, as after a server's first evaluation."""
        capabilities = None if self.agent.ledger is None else self.agent.ledger.capabilities()
        measured = set() if capabilities is None else {one.skill for one in capabilities.skills}
        return measured >= set(self.agent.recipe.tasks.skills)

    def _plan_steps(self, round: int) -> tuple[int, float]:
        """Return the steps of `round`, and the factor on their change.

        A slow agent takes fewer steps, unless no faster one trains one of its skills. FedNova (Wang et al. 2020) would
        divide its change by its share of the steps. That amplifies the noise of a few AdamW steps, whose length grows
        with the root of their number, so the divisor is the share's root.
        """
        recipe = self.agent.recipe
        full = self.agent.recipe.learner.steps
        weight = compute_weight(recipe, self.number)
        speeds = {  # for this agent's work, since more rows do not make a device slow
            n: seconds * weight / compute_weight(recipe, n)
            for n, seconds in self._logbook.list_speeds(round - 2).items()
            if n != self.number
        }
        faster = [n for n, seconds in speeds.items() if is_slower(self._pace.seconds, seconds)]
        unique = set(recipe.skills_of(self.number)).difference(*map(recipe.skills_of, faster))
        # A few steps on rewards alone are too noisy, and feedback has its own steps.
        can_shorten = full and getattr(recipe.learner, "supervised", 0) and recipe.feedback.name == "none"
        if unique or not can_shorten:
            return full, self._weigh_update()
        steps = math.ceil(full * max(self._pace.plan_share(speeds.values()), MIN_WORK))
        return steps, max(math.sqrt(full / steps), self._weigh_update())

    def _weigh_update(self) -> float:
        """Return the factor that makes up for lost rounds: the inverse of the agent's participation, within a limit."""
        own = self.summary.members.get(self.number, MemberRounds())
        skipped = max(self._find_frontier({}) - 1 - self._own_round, 0)
        return min(1 + (own.failed + own.missed + skipped) / (own.trained + 1), MAX_WEIGHT)

    def _train(self, round: int) -> Report | None:
        """Train and commit a round, offer its update to the peers, and queue its report for the server.

        If the round is preempted or discarded, the accumulated counters carry over to the next report.
        """
        self.agent.begin()
        with self.lock:
            counts = self._total_counts()
            self.agent.count(counts | {"seconds/wait": self._waits.idle_seconds})
            self.counts.clear()
        agent = self.agent
        steps, scale = self._plan_steps(round)
        averaged: dict[str, float] = {}
        earlier = agent.copy_state()
        began = self.clock()
        has_trained = None
        try:
            has_trained = self._try_training(
                round, lambda: averaged.update(agent.learn_round(round, steps, scale))
            )
        finally:
            if not has_trained:
                agent.undo_round(earlier)
            if has_trained is None:
                self.count(counts)
        if has_trained is None:
            return None
        share = steps / agent.recipe.learner.steps if steps else 1.0
        self.exchange.stamp = self._pace.record_round(began, self.clock(), share) if has_trained else FAILED
        if has_trained:
            agent.count({} if share == 1 else {"work_share": share})
        else:
            agent.count({"failed": 1.0})
        report = agent.seal_round(round, averaged)
        self.publish()
        self.backlog.add("train", round, self._describe(report))
        self._waits.idle_since = self.clock()
        return report

    def _evaluate_final(self, round: int) -> tuple[Report, dict[str, Any]]:
        self.agent.begin()
        self.agent.commit()
        self.agent.count(self._total_counts())
        state = self.agent.state
        shared = self.agent.state.adapter
        state.adapter, self._logbook.warnings["late"] = choose_final_adapter(self.agent, round)
        try:
            report = self.agent.evaluate(round)
        finally:
            state.adapter = shared
        self._logbook.note_change(np.array_equal(shared, self.agent.initial))
        logger.info("agent %d: finished after round %d and exported its adapter", self.number, round)
        return report, {"kind": "evaluate", "round": round, **self._describe(report)}

    def _describe(self, report: Report) -> dict[str, Any]:
        """Return a report's JSON fields for the server, with the current Unix time."""
        return {"time": self._wall_clock(), **report.details()}
