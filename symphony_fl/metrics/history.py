"""A run's history: one line per agent and event, persisted so that a resumed run knows its past.

The run's summary metrics are derived only here.
"""

from __future__ import annotations

import json
import math
import os
import time
from bisect import bisect_right, insort
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, TextIO

from symphony_fl.storage.folders import private_opener
from symphony_fl.storage.versions import add_version, check_version

Metrics = dict[str, float]


@dataclass(frozen=True)
class Event:
    """One agent's metrics of one round.

    `kind` is train, evaluate, bytes or server. A server event, recorded under agent 0, holds the seconds
    since the server's start and its peak_bytes of memory at the end of a round. `adapter` is the digest of
    the measured adapter, and `solved` has a 1 or a 0 for every held-out task. Without a round barrier,
    `round` is the network's, the mean over the agents, and `own` is the agent's.
    """

    kind: str
    round: int
    agent: int
    metrics: Metrics = field(default_factory=dict)
    adapter: str = ""
    solved: str = ""
    own: int = 0

    @property
    def held_out(self) -> dict[str, int]:
        """The number of evaluated held-out tasks by skill, for the skills that report it."""
        return {
            name.partition("/")[2]: int(count)
            for name, count in self.metrics.items()
            if name.startswith("held_out/")
        }


class History:
    """Events by (kind, round, agent, own round); a repeated one replaces the first, as after a resume.

    Parameters
    ----------
    path : the file; a run that has not begun has none yet.
    write : whether events are added to it. One process at a time may; readers never modify the file, so that they
        can read a run in progress, or one in a folder that they may not write to.
    """

    def __init__(self, path: Path, write: bool = False) -> None:
        self.path = path
        self._events: dict[tuple[str, int, int, int], Event] = {}
        self._by_round: dict[tuple[str, int], dict[tuple[int, int], Event]] = {}
        self._rounds: dict[str, list[int]] = defaultdict(list)  # sorted, by kind
        self._totals: dict[str, tuple[float, dict[int, float]]] = {}  # each metric's last result of `total`
        whole = self._read() if path.exists() else 0
        self._file: TextIO | None = None
        if write:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._file = open(path, "a", encoding="utf-8", opener=private_opener)
            self._file.truncate(whole)  # in place, so that complete lines are never lost

    def add(self, event: Event) -> None:
        """Add an event and append it to the file."""
        assert self._file is not None, f"{self.path}: is open read-only"
        self._index(event)
        line = asdict(event) | {"at": round(time.time(), 1)}  # only for `symphony status`
        self._file.write(json.dumps(add_version(line, "history.jsonl"), separators=(",", ":")) + "\n")
        self._file.flush()

    def _index(self, event: Event) -> None:
        """Store an event in memory, replacing a repeated one, and drop the cached totals that it makes stale."""
        self._events[event.kind, event.round, event.agent, event.own] = event
        if (event.kind, event.round) not in self._by_round:
            insort(self._rounds[event.kind], event.round)
        self._by_round.setdefault((event.kind, event.round), {})[event.agent, event.own] = event
        if event.kind == "bytes":
            self._totals = {name: total for name, total in self._totals.items() if total[0] < event.round}

    def sync(self) -> None:
        """Make the added events survive a power cut."""
        assert self._file is not None, f"{self.path}: is open read-only"
        os.fsync(self._file.fileno())

    def close(self) -> None:
        """Flush the added events to disk and close the file."""
        assert self._file is not None, f"{self.path}: is open read-only"
        os.fsync(self._file.fileno())
        self._file.close()

    def __iter__(self) -> Iterator[Event]:
        """Iterate over all events in the order of their recording."""
        return iter(self._events.values())

    def events(self, kind: str, round: int | None = None) -> Iterator[Event]:
        """Yield the events of a kind, or only those of one round, ordered by round and agent."""
        for round_number in self._rounds[kind] if round is None else [round]:
            events = self._by_round.get((kind, round_number), {})
            yield from (events[key] for key in sorted(events))

    def get(self, kind: str, round: int, agent: int) -> Event | None:
        """Return an event of a run whose agents number their rounds alike, or None."""
        return self._events.get((kind, round, agent, 0))

    def metrics(self, kind: str, round: int, agent: int) -> Metrics:
        """Return the metrics of one event of a run with a round barrier; empty if there is no such event."""
        event = self.get(kind, round, agent)
        return {} if event is None else event.metrics

    def rounds(self, kind: str) -> list[int]:
        """Return the rounds that have events of this kind, in ascending order."""
        return list(self._rounds[kind])

    def mean(self, kind: str, metric: str, round: int | None = None) -> dict[int, float]:
        """Return a metric's mean over agents by round, or for one round, over the events of a kind that have it."""
        values: dict[int, list[float]] = defaultdict(list)
        for event in self.events(kind, round):
            if metric in event.metrics:
                values[event.round].append(event.metrics[metric])
        return {
            round_number: sum(reported) / len(reported) for round_number, reported in sorted(values.items())
        }

    def total(self, metric: str, up_to: int | None = None) -> dict[int, float]:
        """Sum a metric of the `bytes` events by agent, through round `up_to` or over the whole run.

        Calls with rising rounds are incremental.
        """
        rounds = self._rounds["bytes"]
        end = math.inf if up_to is None else up_to
        start, sums = self._totals.get(metric, (-1, {}))
        if start > end:
            start = -1
            sums = {}
        for round in rounds[bisect_right(rounds, start) : bisect_right(rounds, end)]:
            for event in self.events("bytes", round):
                sums[event.agent] = sums.get(event.agent, 0.0) + event.metrics.get(metric, 0.0)
        self._totals[metric] = end, sums
        return dict(sums)

    def refused(self) -> dict[str, int]:
        """Return the number of rejected envelopes by reason, over all agents and rounds."""
        return self.sum_by_prefix("refused/")

    def fallback(self) -> dict[str, int]:
        """Return the number of direct deliveries that fell back to the mailbox, by reason, over the whole run."""
        return self.sum_by_prefix("fallback/")

    def sum_by_prefix(self, prefix: str) -> dict[str, int]:
        """Sum the metrics with this prefix over all agents and rounds, by the rest of their names."""
        sums: dict[str, int] = defaultdict(int)
        for kind in ("train", "evaluate", "bytes"):  # the server's own counts are recorded with the bytes
            for event in self.events(kind):
                for name, value in event.metrics.items():
                    if name.startswith(prefix):
                        sums[name.removeprefix(prefix)] += int(value)
        return dict(sorted(sums.items()))

    def own_rounds(self) -> dict[int, dict[int, float]]:
        """Return the end time of each local round by agent, on the run's clock. Empty with a round barrier."""
        end_times: dict[int, dict[int, float]] = defaultdict(dict)
        for event in self.events("train"):
            if event.own:
                end_times[event.agent].setdefault(event.own, event.metrics["clock"])
        return dict(end_times)

    def list_scored(self, round: int) -> list[Event]:
        """Return a round's evaluations that have a score. Those of a private run without test rows have none."""
        return [event for event in self.events("evaluate", round) if "accuracy/mean" in event.metrics]

    def summary(self, agents: int) -> dict[str, Any]:
        """Return the run's summary. Accuracies are means over all agents of the mean over all skills.

        `bytes_*_per_agent` are means over the run's agents, counted on the envelopes (FedAvg: on the arrays).
        """
        accuracy = self.mean("evaluate", "accuracy/mean")
        last = max(self.rounds("evaluate"), default=0)
        final = list(self.events("evaluate", last))
        scored = self.list_scored(last)
        trained = self.rounds("train")
        sent = self.total("bytes/sent")
        received = self.total("bytes/received")
        local_rounds = self.own_rounds()
        pace = (
            {
                "clock_seconds": max(max(times.values()) for times in local_rounds.values()),
                "own_rounds": {str(agent): max(times) for agent, times in sorted(local_rounds.items())},
            }
            if local_rounds
            else {}
        )
        return (
            {
                "accuracy_before": accuracy.get(0),
                "accuracy_after": accuracy.get(last),
                "accuracy_min_agent": min((event.metrics["accuracy/mean"] for event in scored), default=None),
                "bytes_sent_per_agent": sum(sent.values()) / agents,
                "bytes_received_per_agent": sum(received.values()) / agents,
                "bytes_busiest_agent": max((Counter(sent) + Counter(received)).values(), default=0.0),
                "rounds": trained[-1] if trained else 0,
                "bytes_superlink_per_agent": sum(self.total("bytes/superlink").values()) / agents,
                "refused": self.refused(),
                "fallback": self.fallback(),
                "adapter_digests": {str(event.agent): event.adapter for event in final},
                "paired": self._compare_with_start(final),
            }
            | pace
            | self._summarize_held_out(final)
        )

    def _summarize_held_out(self, final: Sequence[Event]) -> dict[str, Any]:
        """Return the raw held-out reward before and after, and each agent's task counts, where agents reported them."""
        summary: dict[str, Any] = {}
        if rewards := self.mean("evaluate", "reward/held_out"):
            summary |= {"reward_before": rewards.get(0), "reward_after": rewards.get(final[0].round)}
        if counts := {str(event.agent): event.held_out for event in final if event.held_out}:
            summary["held_out"] = counts
        return summary

    def _compare_with_start(self, final: Sequence[Event]) -> dict[str, dict[str, float]]:
        """Return each agent's gained and lost held-out tasks since round 0, with McNemar's p-value."""
        first = {event.agent: event.solved for event in self.events("evaluate") if event.round == 0}
        return {
            str(event.agent): mcnemar(first[event.agent], event.solved)
            for event in final
            if event.round and first.get(event.agent) and len(first[event.agent]) == len(event.solved)
        }

    def _read(self) -> int:
        """Load the complete lines, ignoring a partial last one, and return their size in bytes."""
        text = self.path.read_bytes()
        whole = text[: text.rfind(b"\n") + 1]
        for line in whole.splitlines():
            values: dict[str, Any] = json.loads(line)
            check_version(values, self.path, "history.jsonl")
            values.pop("version", None)
            values.pop("at", None)
            event = Event(**values)
            self._index(event)
        return len(whole)


def mcnemar(before: str, after: str) -> dict[str, float]:
    """Run McNemar's (1947) exact two-sided test on paired outcomes, a 1 or a 0 per task in the same order.

    Returns `gained` (0, then 1), `lost` (1, then 0), and `p_value`: how likely a split at least so uneven of
    gained + lost fair coins is.
    """
    pairs = list(zip(before, after, strict=True))
    gained = pairs.count(("0", "1"))
    lost = pairs.count(("1", "0"))
    changed = gained + lost
    if changed > 1000:  # the sum of integers below would take minutes for a large test file
        from scipy.special import bdtr

        return {
            "gained": gained,
            "lost": lost,
            "p_value": min(1.0, 2 * float(bdtr(min(gained, lost), changed, 0.5))),
        }
    tail = sum(math.comb(changed, k) for k in range(min(gained, lost) + 1))
    return {"gained": gained, "lost": lost, "p_value": min(1.0, 2 * tail / 2**changed)}
