"""Autonomous runs (the paper, sections 3 and 5.1): devices drive their own rounds, and the server only observes.

The server evaluates the common start, launches the agents and collects their reports. It may be killed and resumed at
any time. This is not a Flower `Strategy`, whose hooks are called round by round.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Mapping
from logging import INFO, WARNING
from pathlib import Path
from typing import Any

from flwr.app import ConfigRecord
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.autonomy import (
    LAUNCH,
    MANIFEST,
    OPERATOR,
    RECORDS,
    REVOCATIONS,
    SECONDS,
    STOP,
    Progress,
)
from strategies.autonomy.collector import Collector
from strategies.autonomy.members import Members
from strategies.autonomy.poller import Link, Poller
from strategies.members.introduction import Member
from strategies.recorder import Recorder, Report
from strategies.roster import NO_NODE, Roster, RosterError
from symphony_fl.build.asynchrony import last_round
from symphony_fl.config.options import Recipe
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.edge.stop_order import load_operator_key
from symphony_fl.errors import printable
from symphony_fl.exchange.replication.records import pack_records
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.launch.autonomous_state import STOP_FILE, AgentState, AutonomousState, read_autonomous_state
from symphony_fl.launch.run_directory import AGENTS
from symphony_fl.storage.folders import write_json
from symphony_fl.tracking.tracker import Tracker

PAUSE_SECONDS = 0.5
BLOCKED_SECONDS = 10.0
RECONNECT_SECONDS = 30.0  # a SuperNode retries its connection at least every 20 s


def restore_roster(roster: Roster, folder: Path) -> bool:
    """Pin the keys of a launched run's agents, so that it can resume without some. Return whether it was launched."""
    state = read_autonomous_state(folder)
    if state is None:
        return False
    stored = {int(agent): identity for agent, identity in json.loads((folder / AGENTS).read_bytes()).items()}
    roster.restore(
        Member(
            agent,
            NO_NODE,
            identity["did"],
            0,
            identity["base"],
            {},
            version=identity["version"],
            start=state.agents[agent].start,
            cohort=identity.get("cohort", 0),
        )
        for agent, identity in stored.items()
    )
    return True


def _is_idle(link: Link) -> bool:
    """Return whether an agent is paused or finished, and the server has confirmed all its reports."""
    progress = link.progress
    return (
        progress is not None and not progress.backlog and progress.phase in ("paused", "finished", "failed")
    )


class Autonomous:
    """Follow an autonomous run to its end.

    Parameters
    ----------
    config : identifies the run in messages
    """

    def __init__(
        self,
        recipe: Recipe,
        folder: Path,
        config: ConfigRecord,
        roster: Roster,
        recorder: Recorder,
        tracker: Tracker,
    ) -> None:
        assert isinstance(recipe.strategy, AutonomousOptions)
        self._options = recipe.strategy
        self._limits = recipe.limits
        self._last_round = last_round(recipe)
        self._folder = folder
        self._config = config
        self._roster = roster
        self._history = recorder.history
        self._collector = Collector(recorder, tracker, self._last_round)
        self._operator = did_from_public_key(public_key_of(load_operator_key(folder)))
        self._state = read_autonomous_state(folder) or AutonomousState(agents={})
        self._identities = roster.summary()
        self._recipe = recipe

    @property
    def launched(self) -> bool:
        """Whether devices may already be training."""
        return bool(self._state.agents)

    def begin(self, evaluations: Mapping[int, Report]) -> None:
        """Store the evaluations of round 0, start the run's time limit, and persist the run as launched."""
        self._collector.store_evaluations(0, evaluations)
        self._state = AutonomousState(
            deadline=time.time() + self._options.seconds if self._options.seconds else None,
            agents={
                member.agent: AgentState(start=member.start, addresses=member.addresses)
                for member in self._roster.members()
            },
        )
        self._state.save(self._folder)

    def follow(self, grid: Grid) -> dict[str, Any]:
        """Launch the agents and collect their reports until the run ends. Return the additional fields of its result.

        Once an agent has finished, the run also ends after `limits.round_timeout` seconds without progress.

        Raises
        ------
        RosterError
            No agent has replied for `limits.round_timeout` seconds, or all have failed.
        """
        changed = time.monotonic()
        self._members = Members(
            self._recipe, str(self._config["run"]), self._folder, self._roster, self._state
        )
        poller = Poller(grid, self._roster, self._collector, self._build_config, changed, self._members)
        timeout = self._limits.round_timeout
        while True:
            now = time.monotonic()
            replied = poller.poll(now)
            self._members.update()
            removed = self._members.log.schedule.removed
            links = {
                agent: link for agent, link in poller.links.items() if agent not in removed
            } or poller.links
            if replied and self._update_state({agent: links[agent] for agent in replied if agent in links}):
                changed = now
            awaited = self._select_awaited(links, now)
            if replied:
                self._collector.close_rounds([agent for agent, link in awaited.items() if not _is_idle(link)])
            if all(link.progress and link.progress.phase == "failed" for link in links.values()):
                causes = "; ".join(f"agent {agent}: {link.problem}" for agent, link in links.items())
                raise RosterError(
                    f"every device has stopped after repeated failures ({causes}); "
                    "see their logs/agent.log, restart them and resume the run"
                )
            if any(link.final for link in awaited.values()):
                if self._is_over(awaited):
                    return self._conclude(links)
                if now - changed > timeout:
                    log(WARNING, "symphony: warning: no progress for %.0f s (limits.round_timeout)", timeout)
                    return self._conclude(links)
            if now - max(link.contact for link in links.values()) > timeout:
                failure = next(
                    (f"; agent {n}: {link.failure}" for n, link in links.items() if link.failure), ""
                )
                raise RosterError(
                    f"no device has replied for {timeout:.0f} s (limits.round_timeout); they may still be training, "
                    f"so resume the run when they are reachable{failure}"
                )
            time.sleep(PAUSE_SECONDS)
            # Flower's calls block while the SuperLink is down. That time does not count as an agent's
            # silence.
            if (blocked := time.monotonic() - now) > BLOCKED_SECONDS:
                changed += blocked
                for link in links.values():
                    link.contact += blocked

    def _build_config(self, kind: str) -> ConfigRecord:
        """Return the config of a `launch` or `sync` message, with the membership records.

        `launch` adds the operator, manifest and remaining time, and `sync` any stop order and pending revocations.
        """
        config = ConfigRecord(dict(self._config))
        config[RECORDS] = pack_records(self._members.log.list_records())
        if kind == LAUNCH:
            config[OPERATOR] = self._operator
            config[MANIFEST] = self._members.seal_manifest()
            if self._state.deadline is not None:
                config[SECONDS] = max(0.0, self._state.deadline - time.time())
            return config
        if (self._folder / STOP_FILE).exists():
            config[STOP] = (self._folder / STOP_FILE).read_bytes()
        if orders := self._members.list_orders():
            config[REVOCATIONS] = orders
        return config

    def _update_state(self, replied: Mapping[int, Link]) -> bool:
        """Persist the agents' progress and log their problems. Return whether any phase, round or backlog changed."""
        changed = False
        addresses = {member.agent: member.addresses for member in self._roster.members()}
        for agent, link in replied.items():
            previous = self._state.agents[agent]
            previous.contact = time.time()
            previous.addresses = addresses[agent] or previous.addresses
            if link.problem != previous.problem:
                previous.problem = link.problem
                if link.problem:
                    log(WARNING, "symphony: warning: agent %d: %s", agent, link.problem)
                else:
                    log(WARNING, "symphony: agent %d: works again", agent)
            if link.progress is None:
                previous.phase = "failing" if link.problem else previous.phase
                continue
            if (lost := link.progress.dropped - previous.dropped) > 0:
                log(
                    WARNING,
                    "symphony: warning: agent %d dropped %d reports; raise strategy.max_backlog in future runs",
                    agent,
                    lost,
                )
            self._state.agents[agent] = previous.model_copy(
                update=link.progress.model_dump(include={"phase", "round", "backlog", "dropped"})
            )
            changed |= self._state.agents[agent] != previous
        self._state.save(self._folder)
        if self._identities != self._roster.summary():
            self._identities = self._roster.summary()
            write_json(self._folder / AGENTS, self._identities)
        return changed

    def _select_awaited(self, links: Mapping[int, Link], now: float) -> dict[int, Link]:
        """Select the agents that the run still waits for: those that replied within `RECONNECT_SECONDS`.

        The period is `limits.wait_for_nodes` for those that Flower or a peer considers alive.
        """
        recent = {agent for agent, link in links.items() if now - link.contact < RECONNECT_SECONDS}
        alive = {member.agent for member in self._roster.present()}
        for agent in recent:
            if (progress := links[agent].progress) is not None:
                alive |= {peer_id for peer_id, peer in progress.peers.items() if peer.alive}
        return {
            agent: link
            for agent, link in links.items()
            if agent in recent or (agent in alive and now - link.contact < self._limits.wait_for_nodes)
        }

    def _is_over(self, awaited: Mapping[int, Link]) -> bool:
        """Return whether all awaited agents have finished with the same state and delivered all their reports.

        An agent that has failed, or is paused after its last round, needs no final evaluation.
        """
        states = set()
        failed = {n for n, link in awaited.items() if link.progress and link.progress.phase == "failed"}
        for link in awaited.values():
            progress = link.progress
            if progress is None or progress.backlog:
                return False
            if (
                progress.phase in ("paused", "failed") and progress.ended_by
            ):  # it evaluates only when its owner resumes it
                continue
            if link.final is None or progress.missing or self._has_training_peer(progress, failed):
                return False
            states.add(progress.state)
        return len(states) == 1

    def _has_training_peer(self, progress: Progress, failed: set[int]) -> bool:
        """Return whether a live peer that has not `failed` has rounds left. A time limit or stop ends all alike."""
        deadline = self._state.deadline
        if (
            progress.ended_by != "rounds"
            or (self._folder / STOP_FILE).exists()
            or (deadline and time.time() > deadline)
        ):
            return False
        return any(
            peer.alive and peer.round < self._last_round
            for n, peer in progress.peers.items()
            if n not in failed
        )

    def _conclude(self, links: Mapping[int, Link]) -> dict[str, Any]:
        """Record the final evaluations, and return the result's fields on the run's end and its missing agents.

        They are recorded under the run's highest round, since agents may have ended in different ones.
        """
        finals = {agent: link.final for agent, link in links.items() if link.final}
        ended = [link.progress for link in links.values() if link.final and link.progress]
        last = max([round for round, _ in finals.values()] + self._history.rounds("train"))
        self._collector.store_evaluations(last, {agent: report for agent, (_, report) in finals.items()})
        evaluated = {event.agent for event in self._history.events("evaluate", last)}
        agents = self._state.agents
        missing = sorted(
            agent for agent in links if agent not in evaluated or agents[agent].phase != "finished"
        )
        if missing:
            log(INFO, "symphony: finished without agents %s; resume the run if they return", missing)
        summaries = [link.progress.summary for link in links.values() if link.progress]
        fullest = max(summaries, key=lambda summary: sum(one.trained for one in summary.members.values()))
        warnings = list(dict.fromkeys(printable(text) for summary in summaries for text in summary.warnings))
        log(INFO, "symphony: %s", fullest.describe())
        for warning in warnings:
            log(WARNING, "symphony: warning: %s", warning)
        cohorts = {member.agent: member.cohort for member in self._roster.members()}
        states = {
            (cohorts.get(agent, 0), link.progress.state)
            for agent, link in links.items()
            if link.progress and link.progress in ended
        }
        return {
            "member_rounds": fullest.model_dump(mode="json")["members"],
            "member_warnings": warnings,
            "ended_by": Counter(progress.ended_by for progress in ended).most_common(1)[0][0],
            "missing_agents": missing,
            **(
                {"revoked_agents": sorted(removed)} if (removed := self._members.log.schedule.removed) else {}
            ),
            "states_agree": len(states) == len(dict(states)),
            "dropped_reports": {
                str(agent): state.dropped for agent, state in agents.items() if state.dropped
            },
        }
