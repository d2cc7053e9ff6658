"""The loop of an agent without a coordinator (the paper, sections 3 and 5.1).

Rounds are those of a Flower-driven run: `Agent.merge`, `Agent.train` and `Agent.evaluate`. This module only decides
which comes next. Agents number their rounds alike, so the defences and the shared reward can compare them. An agent
waits briefly for live peers that are one round behind, and skips rounds when it is half a window behind the median.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from logging import getLogger
from statistics import median_high
from typing import Any, Literal

from clients.agents.agent import Agent
from clients.autonomy.assignment import Assignment
from clients.autonomy.backlog import Backlog
from clients.exchange.replicated import ReplicatedExchange, list_updates
from clients.protocol.autonomy import RunPhase
from clients.protocol.report import Report
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.exchange.replication.checkpoint import MAX_HEADER_BYTES, Checkpoint
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.membership import Membership
from symphony_fl.exchange.replication.packets import (
    CHECKPOINT,
    BlobId,
    CheckpointInfo,
    Status,
    hash_inventory,
)
from symphony_fl.exchange.replication.replicator import Replicator, Terms
from symphony_fl.learning.step_hook import Preempted
from symphony_fl.refusals import Refusal, WrongState

SETTLE_TIMEOUTS = 4

logger = getLogger("flwr")


class AgentLoop:
    """Advance an agent one step at a time.

    Parameters
    ----------
    agent : opened for an autonomous recipe, with the run's roster
    clock, wall_clock : monotonic and Unix time, in seconds

    Attributes
    ----------
    replicator : the caller delivers its packets
    lock : guards `replicator`, `assignment` and `counts` against the thread that delivers packets
    counts : metrics accumulated for the next report
    final : the evaluation of the current state, once training has ended and the live agents agree
    """

    def __init__(
        self,
        agent: Agent,
        assignment: Assignment,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        exchange, options, folder = agent.exchange, agent.recipe.strategy, agent.home.folder
        assert isinstance(exchange, ReplicatedExchange) and isinstance(options, AutonomousOptions)
        topology = exchange.topology
        assert topology is not None
        self.agent, self.exchange, self.options, self.assignment = agent, exchange, options, assignment
        self.clock, self._wall_clock = clock, wall_clock
        self.lock = threading.RLock()
        self.counts: defaultdict[str, float] = defaultdict(float)
        self.phase: RunPhase = "waiting"
        self.final: dict[str, Any] | None = None
        self.inventory = b""
        self.backlog = Backlog(folder / "backlog.sqlite", options.max_backlog)
        for round, report in sorted(
            agent.state.reports.items()
        ):  # a kill may have come right after the commit
            self.backlog.add("train", round, self._describe(Report(**report)))
        assignment.starts = max(assignment.starts + 1, int(wall_clock()) // 60)
        assignment.save(folder)
        limits = exchange.max_update_bytes, MAX_HEADER_BYTES + 8 * exchange.layout.size
        self.replicator = Replicator(
            agent.key,
            Terms(exchange.session.run, assignment.operator, exchange.span, *limits),
            {},
            Membership(
                agent.number, lambda number: topology.neighbours(number, 1), options.peer_timeout, clock()
            ),
            Downloads(folder / "downloads"),
            counter=assignment.starts << 32,
        )
        self.replicator.stop = bytes.fromhex(assignment.stop)
        self._idle_since = clock()
        self._newest: dict[int, int] = {}  # round of each author's newest stored update
        self.publish()

    @property
    def ended_by(self) -> Literal["", "rounds", "time", "stop"]:
        """The reason why this agent trains no further round, or empty."""
        if self._own_round >= self.exchange.last_round:
            return "rounds"
        if self.replicator.stop:
            return "stop"
        deadline = self.assignment.deadline
        return "time" if deadline is not None and self._wall_clock() >= deadline else ""

    @property
    def _own_round(self) -> int:
        """The last round that this agent must not sign again; peers may hold more than a restored backup."""
        return max(self.agent.state.round, self._newest.get(self.agent.number, 0))

    def step(self, *, paused: bool = False) -> Report | None:
        """Merge the received updates, then train or evaluate if one is due and return its report."""
        with self.lock:
            now = self.clock()
            received, missing = dict(self.replicator.received), self.replicator.list_missing(now)
            alive, elected = self.replicator.list_alive(now), self.replicator.elect(now)
        self._reconcile(received, alive, elected)
        self.announce(paused=paused)
        if paused:
            return None
        if self.ended_by:
            return self._settle(alive)
        own_round, checkpoint = self._own_round, self.exchange.checkpoint.info
        round = self._choose_round(alive)
        expecting = missing or self._expects_peers(alive)
        if (
            round is None
            or elected > checkpoint  # its download is under way
            or round > self.exchange.newest_round(self.agent.state)
            or (expecting and now - self._idle_since < self.options.max_wait)
        ):
            self.phase = "waiting"
            return None
        self.phase = "training"
        if (
            own_round
            and own_round % self.agent.recipe.tasks.evaluate_every == 0
            and self.backlog.is_new("evaluate", own_round)
        ):
            self.agent.begin()
            report = self.agent.evaluate(own_round)
            self.backlog.add("evaluate", own_round, self._describe(report))
            return report
        return self._train(round)

    def merge(self, messages: Mapping[str, bytes]) -> None:
        """Merge messages in memory. Updates that a crash loses before the next commit are fetched again."""
        self.agent.metrics = {}
        self.agent.merge(messages, {}, keep=False)
        self.count(self.agent.metrics)

    def count(self, metrics: Mapping[str, float]) -> None:
        """Add to the metrics of the next report."""
        with self.lock:
            for name, value in metrics.items():
                self.counts[name] += value

    def publish(self, merged: Mapping[BlobId, bytes] | None = None) -> None:
        """Offer the stored updates and the checkpoint to the peers. The agent's own updates are committed by now."""
        blobs, checkpoint = list_updates(self.agent.state), self.exchange.checkpoint
        self._newest = {blob.author: blob.round for blob in sorted(blobs)}
        if checkpoint.data:
            blobs[checkpoint.info.blob] = checkpoint.data
        inventory = hash_inventory(blobs)
        with self.lock:
            if inventory != self.inventory:
                self.inventory, self.final = inventory, None
                if self.phase == "finished":
                    self.phase = "settling"
            self.replicator.roster = {int(agent_id): did for agent_id, did in self.agent.state.roster.items()}
            self.replicator.publish(blobs, checkpoint.info, set(merged or ()))

    def announce(self, *, paused: bool) -> None:
        """Update the status in this agent's heartbeats, and persist a stop order. Thread-safe."""
        with self.lock:
            done = bool(self.ended_by)
            self.replicator.status = self.replicator.status._replace(
                round=self.agent.state.round,
                phase="paused" if paused else "done" if done else "training",
                inventory=self.inventory if done else b"",
            )
            if paused and self.final is None:
                self.phase = "paused"
            elif self.phase == "paused":
                self.phase = "training"
            if self.replicator.stop and not self.assignment.stop:
                self.assignment.stop = self.replicator.stop.hex()
                self.assignment.save(self.agent.home.folder)

    def _reconcile(
        self, received: Mapping[BlobId, bytes], alive: Mapping[int, Status], elected: CheckpointInfo
    ) -> None:
        """Merge updates, and advance or replace the checkpoint."""
        before, window = self.exchange.checkpoint.info, self.options.window
        if elected != before and (elected.blob in received or not elected.round):
            self._adopt(elected, received.get(elected.blob, b""))
        if received:
            updates = sorted(blob for blob in received if blob.author != CHECKPOINT)
            self.merge({str(index): received[blob] for index, blob in enumerate(updates)})
            self.publish(received)
        if self.exchange.checkpoint.info == before:
            follows = elected.round == before.round + window and elected.parent == before.digest
            if not follows and (elected != before or self._find_frontier(alive) < before.round + 2 * window):
                return
            self.exchange.fold(self.agent.state, window)
        self.agent.commit()
        self.publish()

    def _adopt(self, elected: CheckpointInfo, data: bytes) -> None:
        try:
            checkpoint = Checkpoint.parse(data, self.exchange.layout.size) if data else Checkpoint()
            if checkpoint.info != elected:
                raise WrongState("the checkpoint differs from its announcement")
            self.exchange.adopt(self.agent.state, checkpoint)
        except Refusal as error:
            self.count({f"refused/{error.name}": 1})
            return
        self.count({"checkpoints_adopted": 1})
        logger.warning(
            "agent %d: adopted the network's checkpoint of round %d", self.agent.number, elected.round
        )

    def _find_frontier(self, alive: Mapping[int, Status]) -> int:
        """Return the median round of the live agents that are not paused. A minority cannot raise it."""
        agents = [agent for agent, status in alive.items() if status.phase != "paused"]
        return median_high(self._newest.get(agent, 0) for agent in [self.agent.number, *agents])

    def _expects_peers(self, alive: Mapping[int, Status]) -> bool:
        """Return whether a peer is about to finish this agent's last round, or none has sent a heartbeat yet."""
        if alive and not any(status.counter for status in alive.values()):
            return True
        return any(status.phase != "paused" and self._is_finishing(agent) for agent, status in alive.items())

    def _is_finishing(self, agent: int) -> bool:
        return self._newest.get(agent, 0) == self._own_round - 1

    def _choose_round(self, alive: Mapping[int, Status]) -> int | None:
        """Return the round to train next, or None to wait."""
        behind = self._find_frontier(alive) - self.options.window // 2
        return max(self._own_round + 1, self.exchange.checkpoint.info.round + 1, behind)

    def _train(self, round: int) -> Report:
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

    def _settle(self, alive: Mapping[int, Status]) -> Report | None:
        """Evaluate and export once the live agents hold the same updates, and again if more arrive.

        Peers that keep training or disagree delay the export only until this agent has been idle for a while.
        """
        if self.final is not None:
            return None
        self.phase = "settling"
        agreed = all(
            status.inventory == self.inventory for status in alive.values() if status.phase != "paused"
        )
        if not agreed and self.clock() - self._idle_since < SETTLE_TIMEOUTS * self.options.peer_timeout:
            return None
        self.agent.begin()
        self.agent.commit()
        self.agent.count(self._total_counts())
        round = self._own_round
        report = self.agent.evaluate(round)
        with self.lock:
            self.final, self.phase = (
                {"kind": "evaluate", "round": round, **self._describe(report)},
                "finished",
            )
        self._idle_since = self.clock()
        logger.info("agent %d: finished after round %d and exported its adapter", self.agent.number, round)
        return report

    def _total_counts(self) -> dict[str, float]:
        with self.lock:
            self.count({f"refused/{name}": count for name, count in self.replicator.rejections.items()})
            self.replicator.rejections.clear()
            return dict(self.counts)

    def _describe(self, report: Report) -> dict[str, Any]:
        return {"time": self._wall_clock(), **report.details()}
