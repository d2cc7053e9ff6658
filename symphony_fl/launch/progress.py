"""Progress of a run, parsed from its log.

The ServerApp logs two kinds of lines: text after `MARK` is printed as it is, and JSON after `STEP` is a `Step`. The
launcher tracks the steps in a `Watch`, which `display.py` renders.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field

MARK = "symphony: "
STEP = "symphony step: "
FIGURES = ("reward", "accuracy", "sent")  # of a round: means over agents; `sent` in bytes
MOST = 1_000_000_000
# A line may start with Flower's log level. A step further on in a line could be an agent's text, and is
# ignored.
_LINE = re.compile(r"^(?:\x1b\[[0-9;]*m)?(?:[A-Z]+ *(?:\x1b\[[0-9;]*m)? *: +)?" + STEP + r"(\{.*\})\s*$")

STARTING = {
    "superlink": "starting Flower's SuperLink",
    "app": "submitting the app to Flower",
    "simulation": "starting the ServerApp and Ray",
    "serverapp": "starting the ServerApp",
    "processes": "starting the agents' processes",
    "agents": "starting the agents",
    "results": "writing results",
    "stop": "stopping",
}
AGENTS, FIGURES_STAGE = "agents", "figures"
ANSWERS = "answers"  # of a simulation's current evaluation
NETWORK = "network"  # observed by the launcher (`reachability.py`), never logged
ROUND = {"train": "have trained", "evaluate": "are evaluated"}


@dataclass(frozen=True)
class Step:
    """A progress event of a run.

    Attributes
    ----------
    stage
        A key of `STARTING` or `ROUND`, `ANSWERS`, or `FIGURES_STAGE` when a round is over.
    done, of
        Agents that are through with the stage, and how many there are. For `ANSWERS`, tasks.
    round, rounds
        The round it belongs to, 0 before the first, and how many there are.
    figures
        By names of `FIGURES`.
    problem, details
        For `NETWORK`: why the server is unavailable, and lines about autonomous agents.
    """

    stage: str
    done: int = 0
    of: int = 0
    round: int = 0
    rounds: int = 0
    figures: Mapping[str, float] = field(default_factory=dict)
    problem: str = ""
    details: tuple[str, ...] = ()

    def line(self) -> str:
        """Return the log line for this step."""
        return STEP + json.dumps({name: value for name, value in asdict(self).items() if value})


Progress = Callable[[str], None]
"""A receiver of user-facing lines."""
Steps = Callable[[Step], None]


def no_steps(step: Step) -> None:
    """Ignore a step, for callers that only show lines."""


def read_step(line: str) -> Step | None:
    """Parse the step in a log line; None if there is none or it is malformed."""
    match = _LINE.match(line)
    if match is None:
        return None
    try:
        values = json.loads(match.group(1))
    except ValueError, RecursionError:
        return None
    stage = values.pop("stage", None)
    metrics = values.pop("figures", {})
    if (
        not isinstance(stage, str)
        or stage not in {*STARTING, *ROUND, ANSWERS, FIGURES_STAGE}
        or not isinstance(metrics, dict)
    ):
        return None
    if set(values) - {"done", "of", "round", "rounds"} or set(metrics) - set(FIGURES):
        return None
    if not all(type(value) is int and 0 <= value <= MOST for value in values.values()):
        return None
    if not all(
        type(value) in (int, float) and math.isfinite(value) and abs(value) < 1e15
        for value in metrics.values()
    ):
        return None
    return Step(stage, figures=metrics, **values)


def pass_on(line: str, progress: Progress, steps: Steps) -> None:
    """Pass a log line's progress event to `steps`, or its text after `MARK` to `progress`. Ignore other lines."""
    step = read_step(line)
    if step is not None:
        steps(step)
    elif MARK in line:
        progress(line.split(MARK, 1)[1].rstrip())


class Watch:
    """A run's latest progress. Times are seconds on the caller's clock."""

    def __init__(self, now: float) -> None:
        self.step: Step | None = None
        self.network = Step(NETWORK)
        self._answers = Step(ANSWERS)
        self.figures: dict[str, float] = {}
        self.round = 0  # the last finished round
        self.rounds = 0
        self._since = now
        self._began: tuple[float, int] | None = None  # time and number of the first finished round
        self._newest = now  # time of the newest finished round

    def hear(self, step: Step, now: float) -> bool:
        """Record a step, and return whether it begins another stage or round."""
        if step.stage == NETWORK:
            self.network = step
            if step.details:
                self._advance(step, now)
            return False
        if step.stage == ANSWERS:
            self._answers = step
            return False
        if step.stage == FIGURES_STAGE:
            self.figures |= step.figures
            if not self.network.details:  # autonomous agents are ahead of their metrics
                self._advance(step, now)
            return False
        if step.stage in ("app", "processes"):  # a display may show several runs
            self._began, self.round = None, 0
        previous = self.step
        self.step = step
        self.rounds = step.rounds or self.rounds
        new = previous is None or (previous.stage, previous.round) != (step.stage, step.round)
        if new:
            self._since = now
            self._answers = Step(ANSWERS)
        return new

    def _advance(self, step: Step, now: float) -> None:
        """Record the step's round as finished at `now`, unless it or a later one already is."""
        # Advance to a finished round. Without a barrier, an evaluated round's metrics may follow later
        # rounds'.
        if self._began is None or step.round > self.round:
            self.round, self.rounds, self._newest = step.round, step.rounds, now
            self._began = self._began or (now, step.round)
            if self._is_step_outdated():
                self._since = now

    def _is_step_outdated(self) -> bool:
        """Return whether the last step is superseded: all agents are ready, or a later round has finished.

        Runs without a round barrier report no further steps.
        """
        step = self.step
        if step is None or self._began is None:
            return False
        return (
            step.done >= step.of
            if step.stage == AGENTS
            else step.stage in ROUND and step.round < max(1, self.round)
        )

    def status(self, now: float) -> str:
        """Describe the current activity and its timing in one line."""
        if self.network.problem:
            return f"last known: {self.what()}; server {self.network.problem}"
        parts = (
            self.what(),
            self._format_answers(),
            f"{now - self._since:.0f} s",
            self._format_time_left(now),
        )
        return ", ".join(filter(None, parts))

    def _format_answers(self) -> str:
        """Describe an unfinished evaluation, if there is one."""
        answers = self._answers
        return f"{answers.done:,} of {answers.of:,} answers" if answers.done < answers.of else ""

    def what(self) -> str:
        """Describe the current activity."""
        step = self.step
        if step is None:
            return "starting"
        if step.stage == AGENTS and step.done < step.of:
            return f"{STARTING[AGENTS]}: {step.done} of {step.of} are ready"
        if self._is_step_outdated():
            return format_round(min(self.round + 1, self.rounds or MOST), self.rounds)
        if step.stage == AGENTS:
            return "before round 1"
        if step.stage in STARTING:
            return STARTING[step.stage]
        where = f"round {step.round}/{step.rounds}" if step.round else "before round 1"
        return f"{where}: {step.done} of {step.of} agents {ROUND[step.stage]}"

    def share(self) -> float:
        """Return the completed fraction of the run, from 0 to 1. A round's training counts as up to 0.8 of it."""
        if not self.rounds:
            return 0.0
        step, part = self.step, 0.0
        if step is not None and step.stage in ROUND and step.of and step.round > self.round:
            part = min(1.0, step.done / step.of) * (0.8 if step.stage == "train" else 0.0)
        return min(1.0, (self.round + part) / self.rounds)

    def left(self, now: float) -> float | None:
        """Estimate the remaining seconds. Return None unless the server is driving rounds and has finished one."""
        if (
            self._began is None
            or self.round <= self._began[1]
            or self.network.problem
            or self.network.details
        ):
            return None
        began, before = self._began
        seconds_per_round = (self._newest - began) / (self.round - before)
        return max(0.0, seconds_per_round * (self.rounds - self.round) - (now - self._newest))

    def _format_time_left(self, now: float) -> str:
        """Return "about ... left", or "" if the estimate is missing or zero. `now` is monotonic time in seconds."""
        left = self.left(now)
        return f"about {duration(left)} left" if left else ""


def format_round(round: int, rounds: int) -> str:
    """Return `round 3/10`, or `round 3` if `rounds` is 0."""
    return f"round {round}/{rounds}" if rounds else f"round {round}"


def format_age(seconds: float | None) -> str:
    """Return `5 s ago`, or `never` for None."""
    return "never" if seconds is None else f"{duration(max(0.0, seconds))} ago"


def duration(seconds: float) -> str:
    """Format a duration in seconds, or in minutes from two minutes on."""
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"


def counted(count: int, what: str) -> str:
    """Format a count with its noun: `1 round`, `2 rounds`."""
    return f"{count:,} {what}{'s' * (count != 1)}"


def figures_line(figures: Mapping[str, float]) -> str:
    """Format the available metrics as one line."""
    parts = [f"{name} {figures[name]:.3f}" for name in ("reward", "accuracy") if name in figures]
    if "sent" in figures:
        parts.append(f"{figures['sent'] / 1000:.1f} kB sent")
    return ", ".join(parts)
