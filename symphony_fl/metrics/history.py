"""What happened in a run: one line per agent and event, kept in a file so that a resumed run knows its past.

The figures a run is judged by are derived here and nowhere else.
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
    """One agent's figures of one round. `kind` is train, evaluate or bytes; server: seconds since the server's start
    and its peak_bytes of memory at the end of a round, under agent 0.

    `adapter` is the digest of the adapter the figures belong to; `solved` is a 1 or a 0 for every held-out task.
    Without a round barrier `round` is the network's, the mean over the agents, and `own` the agent's own.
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
        """The number of evaluated rows of each skill that reports one."""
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
    write : whether events are added to it. One process at a time may; the others' files stay as they are, so that they
        can read a run that goes on, or one in a folder that they may not write to.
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
            self._file.truncate(whole)  # in place: what is whole is never out of the file

    def add(self, event: Event) -> None:
        """Remember and append to the file."""
        assert self._file is not None, f"{self.path}: is open read-only"
        self._index(event)
        line = asdict(event) | {"at": round(time.time(), 1)}  # for `symphony status`; no figure depends on it
        self._file.write(json.dumps(add_version(line, "history.jsonl"), separators=(",", ":")) + "\n")
        self._file.flush()

    def _index(self, event: Event) -> None:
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
        """Of one that events were added to: they are on disk when this returns."""
        assert self._file is not None, f"{self.path}: is open read-only"
        os.fsync(self._file.fileno())
        self._file.close()

    def __iter__(self) -> Iterator[Event]:
        """All events as they came."""
        return iter(self._events.values())

    def events(self, kind: str, round: int | None = None) -> Iterator[Event]:
        """Yield the events of a kind, or only those of one round, ordered by round and agent."""
        for number in self._rounds[kind] if round is None else [round]:
            events = self._by_round.get((kind, number), {})
            yield from (events[key] for key in sorted(events))

    def get(self, kind: str, round: int, agent: int) -> Event | None:
        """Return an event of a run whose agents number their rounds alike, or None."""
        return self._events.get((kind, round, agent, 0))

    def metrics(self, kind: str, round: int, agent: int) -> Metrics:
        """Figures of one event of a run with a round barrier; empty where there is no such event."""
        event = self.get(kind, round, agent)
        return {} if event is None else event.metrics

    def rounds(self, kind: str) -> list[int]:
        return list(self._rounds[kind])

    def mean(self, kind: str, metric: str, round: int | None = None) -> dict[int, float]:
        """Round -> mean over the reports of it that have the metric."""
        values: dict[int, list[float]] = defaultdict(list)
        for event in self.events(kind, round):
            if metric in event.metrics:
                values[event.round].append(event.metrics[metric])
        return {number: sum(found) / len(found) for number, found in sorted(values.items())}

    def total(self, metric: str, up_to: int | None = None) -> dict[int, float]:
        """Sum each agent's metric of the `bytes` events up to a round. Calls with rising rounds are incremental."""
        rounds, end = self._rounds["bytes"], math.inf if up_to is None else up_to
        start, sums = self._totals.get(metric, (-1, {}))
        if start > end:
            start, sums = -1, {}
        for round in rounds[bisect_right(rounds, start) : bisect_right(rounds, end)]:
            for event in self.events("bytes", round):
                sums[event.agent] = sums.get(event.agent, 0.0) + event.metrics.get(metric, 0.0)
        self._totals[metric] = end, sums
        return dict(sums)

    def refused(self) -> dict[str, int]:
        """Name of the refusal -> envelopes refused for it, over all agents and rounds."""
        return self._counted("refused/")

    def fallback(self) -> dict[str, int]:
        """Why mail went by the mailbox that was to go directly -> edges, over all agents and rounds."""
        return self._counted("fallback/")

    def _counted(self, prefix: str) -> dict[str, int]:
        """Rest of a metric's name -> its sum over all agents and rounds."""
        sums: dict[str, int] = defaultdict(int)
        for kind in ("train", "evaluate", "bytes"):  # the server's own counts are recorded with the bytes
            for event in self.events(kind):
                for name, value in event.metrics.items():
                    if name.startswith(prefix):
                        sums[name.removeprefix(prefix)] += int(value)
        return dict(sorted(sums.items()))

    def own_rounds(self) -> dict[int, dict[int, float]]:
        """Agent -> its own recorded rounds -> when, by the run's clock (only without a round barrier)."""
        found: dict[int, dict[int, float]] = defaultdict(dict)
        for event in self.events("train"):
            if event.own:
                found[event.agent].setdefault(event.own, event.metrics["clock"])
        return dict(found)

    def summary(self, agents: int) -> dict[str, Any]:
        """The figures of the run: accuracies are means over all agents of the mean over all skills.

        `bytes_*_per_agent` are means over the run's agents, counted on the envelopes (FedAvg: on the arrays).
        """
        accuracy = self.mean("evaluate", "accuracy/mean")
        last = max(accuracy, default=None)
        final = [event for event in self.events("evaluate") if event.round == last]
        trained = self.rounds("train")
        sent, received = self.total("bytes/sent"), self.total("bytes/received")
        own = self.own_rounds()
        pace = (
            {
                "clock_seconds": max(max(times.values()) for times in own.values()),
                "own_rounds": {str(agent): max(times) for agent, times in sorted(own.items())},
            }
            if own
            else {}
        )
        return (
            {
                "accuracy_before": accuracy.get(0),
                "accuracy_after": None if last is None else accuracy[last],
                "accuracy_min_agent": min((event.metrics["accuracy/mean"] for event in final), default=None),
                "bytes_sent_per_agent": sum(sent.values()) / agents,
                "bytes_received_per_agent": sum(received.values()) / agents,
                "bytes_busiest_agent": max((Counter(sent) + Counter(received)).values(), default=0.0),
                "rounds": trained[-1] if trained else 0,
                "bytes_superlink_per_agent": sum(self.total("bytes/superlink").values()) / agents,
                "refused": self.refused(),
                "fallback": self.fallback(),
                "adapter_digests": {str(event.agent): event.adapter for event in final},
                "paired": self._paired(final),
            }
            | pace
            | self._summarize_held_out(final)
        )

    def _summarize_held_out(self, final: Sequence[Event]) -> dict[str, Any]:
        """Return the raw held-out reward and each agent's row counts, where agents reported them."""
        summary: dict[str, Any] = {}
        if rewards := self.mean("evaluate", "reward/held_out"):
            summary |= {"reward_before": rewards.get(0), "reward_after": rewards.get(final[0].round)}
        if counts := {str(event.agent): event.held_out for event in final if event.held_out}:
            summary["held_out"] = counts
        return summary

    def _paired(self, final: Sequence[Event]) -> dict[str, dict[str, float]]:
        """Agent -> held-out tasks it gained and lost since before the first round, and how likely by chance."""
        first = {event.agent: event.solved for event in self.events("evaluate") if event.round == 0}
        return {
            str(event.agent): mcnemar(first[event.agent], event.solved)
            for event in final
            if event.round and first.get(event.agent) and len(first[event.agent]) == len(event.solved)
        }

    def _read(self) -> int:
        """What was written, without a last line that is not whole (yet): its bytes."""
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
    """The exact two-sided test of McNemar (1947) on paired outcomes, a 1 or a 0 per task in the same order.

    Returns `gained` (0, then 1), `lost` (1, then 0), and `p_value`: how likely a split at least so uneven of
    gained + lost fair coins is.
    """
    pairs = list(zip(before, after, strict=True))
    gained, lost = pairs.count(("0", "1")), pairs.count(("1", "0"))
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
