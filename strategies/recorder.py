"""Recording of the agents' replies in the history, in MLflow and in the progress display."""

from __future__ import annotations

import re
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from logging import INFO, WARNING

from flwr.app import Message, MetricRecord
from flwr.common import log

from clients.protocol.messages import MessageError, array_bytes, content_bytes, unpack_details
from strategies.early_stopping import EarlyStopping
from strategies.grids.progress import tell
from strategies.learning_monitor import REWARD_PREFIXES, LearningMonitor
from symphony_fl.errors import printable
from symphony_fl.launch.failure_causes import said
from symphony_fl.launch.progress import MARK, Step, format_round
from symphony_fl.learning.model.free_memory import read_peak_memory
from symphony_fl.metrics.capabilities import agent_figures, network_figures, skill_scores
from symphony_fl.metrics.history import Event, History
from symphony_fl.metrics.validation import PREFIX as VALIDATION
from symphony_fl.tracking.tracker import Tracker

METRIC_NAME = re.compile(r"[a-z_]+(/[A-Za-z0-9_.-]+)?")
MAX_METRICS = 1000  # per reply
# The metrics shown next to the progress bar.
SHOWN = {"reward": "reward/local", "accuracy": "accuracy/mean", "sent": "bytes/sent"}
DIRECT, FALLBACK = "direct/", "fallback/"  # `clients/transport/peer_to_peer.py`
MAX_DIRECT = 1 << 40  # most bytes that an agent may report from one sender at once
MAX_HELD_OUT = 10**9  # rows of one skill
_AVERAGED_GROUPS = {
    "train": (*REWARD_PREFIXES, "sampled/", "shapes/", "privacy/", "solutions/", "step/"),
    "evaluate": ("accuracy_field/", "completions/", "audit/", "accuracy_cohort/", "likeliest/", "baseline/"),
}


@dataclass(frozen=True)
class Report:
    """An agent's validated report: metrics, the adapter's digest and, for an evaluation, a 1 or a 0 per
    held-out task.
    """

    metrics: dict[str, float]
    adapter: str
    solved: str


class Recorder:
    """Counts bytes and collects the agents' reports, round by round.

    With `direct`, agents exchange messages that the server does not see; its bytes are recorded as the
    receivers report them. `places` counts the agents and the late joiners. A `mismatch` metric above
    `mismatch_limit` causes one warning. `rounds` is 0 for an open-ended run. `has_answers` is false if the
    scores are rescaled rewards. Evaluations must score each of `skills`.
    """

    def __init__(
        self,
        history: History,
        tracker: Tracker,
        *,
        agents: int,
        rounds: int,
        evaluate_every: int,
        skills: Sequence[str],
        direct: bool = False,
        places: int | None = None,
        mismatch_limit: float = float("inf"),
        stopping: EarlyStopping | None = None,
        has_answers: bool = True,
    ) -> None:
        self.history = history
        self.stopping = stopping or EarlyStopping(history, rounds)
        self._monitor = LearningMonitor(history, tracker, has_answers=has_answers)
        self._has_answers = has_answers
        self._tracker = tracker
        self._agents = agents
        self._places = places or agents
        self._rounds = rounds
        self._evaluate_every = evaluate_every
        self._skills = tuple(skills)
        self._direct = direct
        self._mismatch_limit = mismatch_limit
        self.first_failure = ""  # the first failed agent and the reason
        self._failed: set[int] = set()
        self._started = time.monotonic()
        self._bytes: dict[int, dict[str, float]] = defaultdict(lambda: defaultdict(float))

    def evaluates(self, round: int) -> bool:
        """Return whether this round is evaluated: every `evaluate_every` rounds, and the last."""
        return round == self.stopping.last_round or round % self._evaluate_every == 0

    def finish_training(self, round: int) -> None:
        """Report the validation that came with a round's training, and decide whether the round is the last."""
        self._monitor.report_validation(round - 1)
        self.stopping.finish_training(round)

    def sent(self, agent: int, size: int) -> None:
        """Add `size` bytes to the agent's `bytes/sent` of the current round."""
        self._bytes[agent]["bytes/sent"] += size

    def received(self, agent: int, size: int) -> None:
        """Add `size` bytes to the agent's `bytes/received` of the current round."""
        self._bytes[agent]["bytes/received"] += size

    def edge(self, sender: int, recipient: int, size: int) -> None:
        """Count `size` bytes for both ends of an edge, unless they are the same agent."""
        if sender == recipient:
            return
        self.sent(sender, size)
        self.received(recipient, size)
        self._bytes[recipient][f"bytes/edge/{sender}-{recipient}"] += size

    def message(self, agent: int, message: Message) -> None:
        """Count a message to or from an agent: its content as `bytes/flower`, and its arrays as `bytes/superlink`.

        The arrays hold all parameters.
        """
        arrays = sum(array_bytes(record) for record in message.content.array_records.values())
        self._bytes[agent]["bytes/flower"] += content_bytes(message.content)
        self._bytes[agent]["bytes/superlink"] += arrays

    def report(self, kind: str, round: int, agent: int, message: Message) -> bool:
        """Record an agent's reply. Return False if it reports an error or is malformed."""
        report = self.read(kind, round, agent, message)
        if report is None:
            return False
        self.book(kind, round, agent, report)
        return True

    def read(self, kind: str, round: int, agent: int, message: Message) -> Report | None:
        """Count a reply's bytes and return its validated report, without adding that to the history.

        For an error or a malformed reply, log the reason and return None.
        """
        if message.has_error():
            reason = printable(said(str(message.error.reason)))
            self._report_failure(round, agent, reason)
            return None
        self.message(agent, message)
        try:
            report = self.validate(kind, unpack_details(message.content))
        except MessageError as error:
            self.refused(round, agent, error)
            return None
        direct = _parse_direct_bytes(report.metrics, self._places) if self._direct else {}
        for sender, size in direct.items():
            self.edge(sender, agent, size)
            self._bytes[agent]["bytes/direct"] += size
        fallbacks = [
            f"{name.removeprefix(FALLBACK)}: {count:.0f}"
            for name, count in report.metrics.items()
            if name.startswith(FALLBACK)
        ]
        if fallbacks:
            log(
                INFO,
                "agent %d, round %d: direct delivery fell back to the server (%s)",
                agent,
                round,
                ", ".join(fallbacks),
            )
        return report

    def validate(self, kind: str, details: Mapping[str, object]) -> Report:
        """Check an agent's untrusted metrics and per-task outcomes, and return its report. Raises MessageError."""
        metrics = _validate_metrics(details.get("metrics", {}))
        solved = details.get("solved", "")
        if kind == "evaluate":
            _check_accuracies(metrics, self._skills)
            _check_solved(solved)
        if self._direct:
            _parse_direct_bytes(metrics, self._places)
        return Report(metrics, str(details.get("adapter", ""))[:64], str(solved))

    def book(
        self,
        kind: str,
        round: int,
        agent: int,
        report: Report,
        own: int = 0,
        clock: float = 0.0,
        key: str = "",
    ) -> None:
        """Add a report to the history and the agent's MLflow run.

        Without a round barrier, `own` is the agent's own round and the step of its MLflow run, and `clock` the run's
        clock in seconds. With one, `own` is 0. With a `key`, repeating the call adds nothing.
        """
        metrics = report.metrics | ({"own_round": float(own), "clock": clock} if own else {})
        event = Event(kind, round, agent, metrics, report.adapter, report.solved, own)
        if not key or self.history.get(kind, round, agent) != event:
            self.history.add(event)
        step = own or round
        if kind == "train" and (validation := {k: v for k, v in metrics.items() if k.startswith(VALIDATION)}):
            self._tracker.agent(agent, step - 1, validation, key)  # it precedes the round's training
            metrics = {name: value for name, value in metrics.items() if name not in validation}
        self._tracker.agent(agent, step, metrics, key)
        if metrics.get("mismatch", 0.0) > self._mismatch_limit:
            self._monitor.warn_once(
                "mismatch",
                f"warning: agent {agent}, round {round}: sampled and trained log-probabilities differ by "
                f"{metrics['mismatch']:.2g} per token, but rounding explains at most {self._mismatch_limit:.2g}. "
                "Gradients may be biased; try model.dtype=float32, or learner=trl if the difference remains",
            )

    def refused(self, round: int, agent: int, error: MessageError) -> None:
        """Log and count a malformed message from an agent, without stopping the run."""
        self._report_failure(round, agent, f"report rejected: {printable(str(error))}")
        self._bytes[agent]["refused/message"] += 1

    def _report_failure(self, round: int, agent: int, reason: str) -> None:
        """Log a failure. Each agent's first one also reaches the terminal."""
        mark = "" if agent in self._failed else f"{MARK}warning: "
        log(WARNING, "%sagent %d failed in round %d: %s", mark, agent, round, reason)
        self._failed.add(agent)
        self.first_failure = self.first_failure or f"agent {agent}: {reason}"

    def count_rejections(self, agent: int, metrics: Mapping[str, float]) -> None:
        """Add the `refused/` counts in `metrics` to the agent's counters, for a reply that is not itself recorded."""
        for name, count in metrics.items():
            if name.startswith("refused/"):
                self._bytes[agent][name] += count

    def round_finished(self, round: int) -> None:
        """Record the round's bytes and log the network's metrics. Round 0 is the agents' starting point."""
        self._record_bytes(round, more=False)
        self.log_figures(round)
        self.record_server(round)  # last: a resumed run repeats a round that lacks this event

    def book_bytes(self, round: int, more: bool = False) -> None:
        """Record the bytes counted since the last call as the round's, with the server's time and memory.

        With `more`, add them to those already recorded for it.
        """
        self._record_bytes(round, more)
        self.record_server(round)

    def _record_bytes(self, round: int, more: bool) -> None:
        for agent in sorted(self._bytes):
            counts = defaultdict(float, self._bytes[agent])
            if more:
                for name, size in self.history.metrics("bytes", round, agent).items():
                    counts[name] += size
            self.history.add(Event("bytes", round, agent, dict(counts)))
            del self._bytes[agent]
            self._tracker.agent(agent, round, counts)

    def record_server(self, round: int) -> None:
        """Record the server's time and memory at the end of a round."""
        elapsed = time.monotonic() - self._started
        self.history.add(
            Event("server", round, 0, {"seconds": elapsed, "peak_bytes": float(read_peak_memory())})
        )

    def log_figures(self, round: int, key: str = "") -> None:
        """Write a round's network metrics to MLflow and the progress log, and warn about learning problems.

        Its bytes must already be recorded. With a `key`, repeating the call adds nothing to MLflow.
        """
        agents, scores_NS = skill_scores(self.history, round, self._skills)
        metrics = self._compute_round_metrics(round)
        if agents and self._skills:
            metrics |= network_figures(scores_NS)
            means = zip(self._skills, scores_NS.mean(axis=0).tolist(), strict=True)
            metrics |= {f"accuracy_skill/{skill}": mean for skill, mean in means}
            for agent, agent_metrics in zip(agents, agent_figures(scores_NS, self._skills), strict=True):
                self._tracker.agent(agent, round, agent_metrics, key)
        self._monitor.report_validation(round - 1)
        self._tracker.run(round, metrics, key)
        log(INFO, "%s", self._format_progress(round, metrics))
        shown = {short: metrics[name] for short, name in SHOWN.items() if name in metrics}
        if not self._has_answers:
            shown.pop("accuracy", None)
        tell(Step("figures", round=round, rounds=self._rounds, figures=shown))
        self._monitor.report_validation(round)
        self._monitor.check_round(round, metrics)

    def summarize_training(self, round: int) -> MetricRecord | None:
        """Return a round's mean reward for Flower's `Result`, or None if no agent reported one."""
        reward = self.history.mean("train", "reward/local", round).get(round)
        return None if reward is None else MetricRecord({"reward": reward})

    def summarize_evaluation(self, round: int) -> MetricRecord | None:
        """Return a finished round's mean accuracy and cumulative bytes per agent, or None if it was not evaluated."""
        accuracy = self.history.mean("evaluate", "accuracy/mean", round).get(round)
        if accuracy is None:
            return None
        sent = sum(self.history.total("bytes/sent", round).values()) / self._agents
        return MetricRecord({"accuracy": accuracy, "bytes-sent": sent})

    def _average_groups(self, round: int) -> dict[str, float]:
        """Return a round's means over agents of the metrics whose names vary, such as those of reward functions."""
        values: dict[str, list[float]] = defaultdict(list)
        for kind, prefixes in _AVERAGED_GROUPS.items():
            for event in self.history.events(kind, round):
                for name, value in event.metrics.items():
                    if name.startswith(prefixes):
                        values[name].append(value)
        return {name: sum(values[name]) / len(values[name]) for name in sorted(values)[:MAX_METRICS]}

    def _compute_round_metrics(self, round: int) -> dict[str, float]:
        """Return the means over agents, and the gains per kilobyte of the paper's section 6.4."""
        metrics = self._average_groups(round)
        for kind, names in (
            (
                "train",
                ("reward/local", "drift", "similarity", "staleness", "zero_advantage", "supervised/loss"),
            ),
            ("train", ("loss", "selfplay/share")),
            ("train", ("proposals/accepted", "proposals/effective", "proposals/written")),
            ("evaluate", ("accuracy/mean", "drift", "reward/held_out", "reward/clipped")),
        ):
            for name in names:
                value = self.history.mean(kind, name, round).get(round)
                if value is not None:
                    metrics.setdefault(name, value)
        accuracies = [event.metrics["accuracy/mean"] for event in self.history.list_scored(round)]
        if accuracies:
            metrics["accuracy/min"] = min(accuracies)
        sent = sum(self.history.total("bytes/sent", round).values()) / self._agents
        received = sum(self.history.total("bytes/received", round).values()) / self._agents
        metrics |= {"bytes/sent": sent, "bytes/received": received}
        for gain, kind, name in (
            ("accuracy_per_kilobyte", "evaluate", "accuracy/mean"),
            ("reward_per_kilobyte", "train", "reward/local"),
        ):
            if sent and name in metrics:
                first = next(event.round for event in self.history.events(kind) if name in event.metrics)
                metrics[gain] = (metrics[name] - self.history.mean(kind, name, first)[first]) / (sent / 1000)
        return metrics

    def _format_progress(self, round: int, metrics: Mapping[str, float]) -> str:
        """Format the round's log line: reward, loss, accuracy, cumulative kB sent per agent and elapsed seconds."""
        parts = [format_round(round, self._rounds)]
        if metrics.get("sampled/unrewarded") == 1:
            parts.append("reward none")
        elif "reward/local" in metrics:
            parts.append(f"reward {metrics['reward/local']:.3f}")
        if len(functions := [name for name in metrics if name.startswith("reward_function/")]) > 1:
            parts += [f"{name.partition('/')[2]} {metrics[name]:.3f}" for name in functions[:5]]
        if "supervised/loss" in metrics:
            parts.append(f"loss {metrics['supervised/loss']:.3f}")
        if "privacy/epsilon" in metrics:
            parts.append(f"epsilon {metrics['privacy/epsilon']:.2f}")
        if "sampled/length" in metrics:
            parts.append(f"{metrics['sampled/length']:.1f} tokens")
        if "accuracy/mean" in metrics and self._has_answers:
            parts.append(
                f"accuracy {metrics['accuracy/mean']:.3f} (lowest agent {metrics['accuracy/min']:.3f})"
            )
        if "reward/held_out" in metrics:
            parts.append(f"held-out reward {metrics['reward/held_out']:.3f}")
        parts.append(f"sent {metrics['bytes/sent'] / 1000:.1f} kB per agent")
        parts.append(f"{time.monotonic() - self._started:.0f} s")
        return "symphony: " + ", ".join(parts)


def _validate_metrics(metrics: object) -> dict[str, float]:
    """Validate self-reported metrics: well-formed names, finite values and a bounded count."""
    if not isinstance(metrics, dict) or len(metrics) > MAX_METRICS:
        raise MessageError(f"metrics: must be an object of at most {MAX_METRICS} numbers")
    for name, value in metrics.items():
        if not METRIC_NAME.fullmatch(name) or isinstance(value, bool) or not isinstance(value, int | float):
            raise MessageError(f"metrics: {name!r:.80} = {value!r:.80}: must be a metric name and a number")
        if not abs(value) < 1e300:  # also rejects NaN
            raise MessageError(f"metrics: {name} = {value}: must be finite")
    return {name: float(value) for name, value in metrics.items()}


def _parse_direct_bytes(metrics: Mapping[str, float], agents: int) -> dict[int, int]:
    """Return the bytes that an agent reports having received directly, by sender. Raises MessageError if invalid."""
    sizes = {name.removeprefix(DIRECT): value for name, value in metrics.items() if name.startswith(DIRECT)}
    for name, value in sizes.items():
        if not name.isdecimal() or len(name) > 10 or int(name) >= agents or not 0 <= value <= MAX_DIRECT:
            raise MessageError(f"metrics: {DIRECT}{name} = {value}: must be an agent number and a byte count")
    return {int(name): int(value) for name, value in sizes.items()}


def _check_accuracies(metrics: Mapping[str, float], skills: Sequence[str]) -> None:
    """Raise MessageError for a missing or impossible accuracy or row count, which would corrupt network metrics."""
    names = [f"accuracy/{skill}" for skill in skills]
    if names or "accuracy/mean" in metrics:
        names.insert(0, "accuracy/mean")
    for name in names:
        value = metrics.get(name)
        if value is None or not 0 <= value <= 1:
            raise MessageError(f"metrics: {name} = {value}: must be present and in [0, 1]")
    for name, count in metrics.items():
        if name.startswith("held_out/") and not (count.is_integer() and 1 <= count <= MAX_HELD_OUT):
            raise MessageError(f"metrics: {name} = {count}: must be an integer from 1 to {MAX_HELD_OUT}")


def _check_solved(solved: object) -> None:
    """Raise MessageError unless the per-task outcomes are a string of 0s and 1s. MAX_DETAILS bounds their number."""
    if not isinstance(solved, str) or set(solved) - {"0", "1"}:
        raise MessageError(f"solved: {solved!r:.80}: must be a string of 0s and 1s")
