"""Exactly-once storage of autonomous agents' reports.

Devices resend a report until it is confirmed, and it is confirmed only once the history and the tracking spool are both
on disk. Each of the two ignores a report that it already holds, so a restarted server needs no cursor.
"""

from __future__ import annotations

import hashlib
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Literal

from pydantic import BaseModel, Field, ValidationError

from clients.protocol.autonomy import number_report
from clients.protocol.messages import MAX_DETAILS, MessageError
from strategies.recorder import Recorder, Report
from symphony_fl.metrics.history import Event
from symphony_fl.tracking.tracker import Tracker

# Prefixes of the bytes that the server counts
MAILBOX = "mailbox/"
CARRIED = "carried/"


class _Entry(BaseModel, extra="allow", strict=True):
    kind: Literal["train", "evaluate"]
    round: int = Field(ge=0)


class Collector:
    """Store reports in any order between agents, and log each round's network metrics once.

    Attributes
    ----------
    confirmed : sequence number of each agent's newest durable report since this server started
    counts : the server's counters for each agent, stored with the agent's next report
    """

    def __init__(self, recorder: Recorder, tracker: Tracker, last_round: int) -> None:
        self.confirmed: Counter[int] = Counter()
        self.counts: defaultdict[int, Counter[str]] = defaultdict(Counter)
        self._recorder = recorder
        self._history = recorder.history
        self._tracker = tracker
        self._last_round = last_round
        self._trained = Counter({event.agent: event.round for event in self._history.events("train")})
        self._open = set(self._history.rounds("train")) - set(self._history.rounds("server"))

    def store(self, agent: int, texts: Sequence[str]) -> None:
        """Durably store an agent's new JSON reports, and advance its confirmed sequence number.

        Invalid reports are counted. One with a readable kind and round is confirmed too, so that it does not block
        later ones.
        """
        sequence = self.confirmed[agent]
        for text in texts:
            try:
                entry = self._parse_entry(text)
                if entry.round and number_report(entry.kind, entry.round) > sequence:
                    sequence = number_report(entry.kind, entry.round)
                    self._add_report(
                        entry.kind, entry.round, agent, self._recorder.validate(entry.kind, dict(entry))
                    )
            except MessageError as error:
                self.reject(agent, error)
        if texts:
            self._sync()
        self.confirmed[agent] = sequence

    def read_final(self, text: str) -> tuple[int, Report]:
        """Parse the JSON of an agent's last evaluation into (round, report). Raises MessageError."""
        entry = self._parse_entry(text)
        return entry.round, self._recorder.validate("evaluate", dict(entry))

    def reject(self, agent: int, error: MessageError) -> None:
        """Count invalid input, and log it once between two of the agent's valid reports."""
        if not self.counts[agent]["refused/message"]:
            self._recorder.refused(self._trained[agent], agent, error)
        self.counts[agent]["refused/message"] += 1

    def close_rounds(self, awaited: Collection[int]) -> None:
        """Log the rounds that all awaited agents have passed. The newest round may still get a final evaluation."""
        passed = min((self._trained[agent] for agent in awaited), default=0)
        self._log_rounds({round for round in self._open if round < passed})

    def store_evaluations(self, round: int, reports: Mapping[int, Report]) -> None:
        """Store the initial or final evaluations under one round, and log all rounds up to it."""
        for agent, report in sorted(reports.items()):
            self._add_report("evaluate", round, agent, report)
        self._log_rounds({round, *(earlier for earlier in self._open if earlier < round)})

    def _parse_entry(self, text: str) -> _Entry:
        """Parse a report's JSON. Raises MessageError if it is too long, or its kind or round is invalid."""
        if len(text) > MAX_DETAILS:
            raise MessageError(f"report: exceeds {MAX_DETAILS} characters")
        try:
            entry = _Entry.model_validate_json(text)
        except ValidationError:
            raise MessageError("report: must be a JSON object with a kind and a round") from None
        if entry.round > self._last_round:
            raise MessageError(f"report: its round must be at most {self._last_round}")
        return entry

    def _add_report(self, kind: str, round: int, agent: int, report: Report) -> None:
        """Record a report once, with the server's pending counters for that agent.

        An evaluation of another adapter supersedes the stored one. If the round was already logged, its byte totals are
        updated.
        """
        stored = self._history.get(kind, round, agent)
        if stored is not None and (kind == "train" or stored.adapter == report.adapter):
            report = Report(stored.metrics, stored.adapter, stored.solved)
        else:
            metrics = {k: v for k, v in report.metrics.items() if not k.startswith((MAILBOX, CARRIED))}
            for name, count in self.counts.pop(agent, Counter()).items():
                metrics[name] = metrics.get(name, 0.0) + count
            report = replace(report, metrics=metrics)
        self._recorder.book(kind, round, agent, report, key=f"{kind}/{report.adapter}")
        if kind == "train":
            self._trained[agent] = max(round, self._trained[agent])
        if self._history.get("server", round, 0) is None:
            self._open.add(round)
        else:
            self._derive_bytes(round)

    def _derive_bytes(self, round: int) -> None:
        """Add each agent's bytes sent and received in a round to the history, computed from the receivers' reports."""
        totals: defaultdict[int, defaultdict[str, float]] = defaultdict(lambda: defaultdict(float))
        for event in (*self._history.events("train", round), *self._history.events("evaluate", round)):
            receiver_totals = totals[event.agent]
            for name, size in event.metrics.items():
                route, _, source = name.partition("/")
                if name.startswith(CARRIED):
                    receiver_totals[f"bytes/{source}"] += size
                elif name.startswith(("direct/", MAILBOX)):
                    totals[int(source)]["bytes/sent"] += size
                    for total in ("received", route, f"edge/{source}-{event.agent}"):
                        receiver_totals[f"bytes/{total}"] += size
        for agent, metrics in sorted(totals.items()):
            if metrics != self._history.metrics("bytes", round, agent):
                self._history.add(Event("bytes", round, agent, dict(metrics)))

    def _log_rounds(self, rounds: set[int]) -> None:
        """Log the rounds' traffic and network metrics durably, then mark each as logged with a `server` event."""
        if not rounds:
            return
        for round in sorted(rounds):
            self._derive_bytes(round)
            for event in self._history.events("bytes", round):
                self._tracker.agent(event.agent, round, event.metrics, key="bytes")
            # A round is logged again only if it has other evaluations, as when a missing agent has returned.
            evaluated = repr([(e.agent, e.adapter) for e in self._history.events("evaluate", round)])
            self._recorder.log_figures(round, key=hashlib.sha256(evaluated.encode()).hexdigest()[:16])
        self._sync()
        for round in sorted(rounds):
            if self._history.get("server", round, 0) is None:
                self._recorder.record_server(round)
        self._open -= rounds

    def _sync(self) -> None:
        """Flush the tracking spool and the history to disk."""
        self._tracker.sync()
        self._history.sync()
