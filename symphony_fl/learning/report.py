"""The interface of a local learner, and its report of a round."""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Protocol

import numpy as np
import torch

from symphony_fl.learning.skills.base import Task
from symphony_fl.learning.skipped import Unusable
from symphony_fl.learning.tasks.task_sharing import Proposal
from symphony_fl.storage.verdicts import Verdict

logger = logging.getLogger(__name__)

PHASES = ("generate", "score", "backward", "optimizer")


@dataclass(frozen=True)
class Attempt:
    """One completion of a task, its score in [0, 1], and the digest (hex) of the adapter that wrote it."""

    task: Task
    text: str
    reward: float
    policy: str


@dataclass(frozen=True)
class LearnReport:
    """The result of ``improve``. Values are means over its steps unless stated otherwise.

    Attributes
    ----------
    reward : over all samples; ``rewards``: the same per skill.
    loss : before the step's first update.
    kl : k3 against the base model per token; 0 when no KL term was asked for.
    grad_norm : before clipping.
    mismatch : |log-probability when trained - when sampled| per token, before the step's first update. Below 1e-4
        in float32; a large one says that the adapter that was trained is not the one that generated.
    clip_fraction : share of tokens whose ratio is clipped or truncated, before the first update.
    tokens : sampled in all.
    steps : asked for.
    zero_advantage : share of groups whose samples all have the same reward.
    seconds : in all, by phase: generate, score, backward (with its forward), optimizer.
    cpu_seconds : the same in CPU time of the process; empty where a learner does not measure it.
    attempts : every completion that was scored, in order.
    figures : further metrics by name; `skipped/<name>` counts steps and tasks not learnt from.
    shared : proposals of its own model to be shown to the neighbours.
    probed : by skill, mean reward and number of the tasks that were tried without training on them; None where the
        learner does not probe.
    taught : each task whose turns were targets, with the probability that the model would have written them before.
    """

    reward: float
    loss: float
    kl: float
    grad_norm: float
    mismatch: float
    tokens: int
    steps: int
    zero_advantage: float
    rewards: dict[str, float]
    seconds: dict[str, float]
    attempts: tuple[Attempt, ...] = ()
    figures: dict[str, float] = field(default_factory=dict)
    shared: tuple[Proposal, ...] = ()
    clip_fraction: float = 0.0
    cpu_seconds: dict[str, float] = field(default_factory=dict)
    probed: dict[str, tuple[float, int]] | None = None
    verdicts: tuple[Verdict, ...] = ()
    taught: tuple[tuple[Task, float], ...] = ()

    def earned(self) -> dict[str, tuple[float, int]]:
        """Return the mean reward and the attempt count by skill, from the probes if any, or else from training."""
        if self.probed is not None:
            return self.probed
        return average_scores((attempt.task.skill, attempt.reward) for attempt in self.attempts)


def find_truncated(completions: Sequence[Sequence[int]], limit: int, end_ids: Sequence[int]) -> list[bool]:
    """Return for each completion whether it has `limit` tokens and ends in none of `end_ids`."""
    return [len(ids) >= limit and ids[-1] not in end_ids for ids in completions]


def average_scores(scores: Iterable[tuple[str, float]]) -> dict[str, tuple[float, int]]:
    """Return the mean and the count of the scores under each name, sorted by name."""
    by_name: dict[str, list[float]] = defaultdict(list)
    for name, score in scores:
        by_name[name].append(score)
    return {name: (_mean(values), len(values)) for name, values in sorted(by_name.items())}


class Learner(Protocol):
    """A training algorithm that improves an adapter for one round."""

    def improve(self, round: int, steps: int) -> LearnReport:
        """Train the adapter in place for `steps` steps of this round, and return the round's metrics."""
        ...

    def state(self) -> dict[str, np.ndarray]:
        """Return the arrays needed to resume training, such as optimizer moments, without the agent's adapter."""
        ...

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Restore the arrays returned by `state`."""
        ...


class Meter:
    """Accumulates the metrics of a `LearnReport` during a round."""

    def __init__(self) -> None:
        self.seconds = dict.fromkeys(PHASES, 0.0)
        self.cpu_seconds = dict.fromkeys(PHASES, 0.0)
        self.sums: dict[str, float] = defaultdict(float)
        self.counts: dict[str, int] = defaultdict(int)
        self.rewards: dict[str, list[float]] = defaultdict(list)
        self.tokens = 0
        self.metrics: dict[str, float] = {}  # reported as they are
        self.attempts: list[Attempt] = []
        self.verdicts: list[Verdict] = []
        self.taught: list[tuple[Task, float]] = []
        self.skips: Counter[str] = Counter()  # skipped steps and tasks, by reason

    @contextmanager
    def clock(self, phase: str) -> Iterator[None]:
        """Add the block's wall-clock and CPU seconds to one of `PHASES`, unless the block raises."""
        start = time.perf_counter()
        cpu = time.process_time()
        yield
        self.seconds[phase] += time.perf_counter() - start
        self.cpu_seconds[phase] += time.process_time() - cpu

    @contextmanager
    def skipping(self) -> Iterator[None]:
        """Suppress an `Unusable` error from the block, log it and count it as a skipped step."""
        try:
            yield
        except Unusable as error:
            logger.warning("skipping a step: %s", error)
            self.skips[error.name] += 1

    def add(self, name: str, total: float, count: int = 1) -> None:
        """Accumulate a metric whose mean is reported.

        ``name`` is loss, kl, grad_norm, mismatch, clip_fraction, zero_advantage, or a name with a slash.
        """
        self.sums[name] += total
        self.counts[name] += count

    def record_verdict(self, prompt: str, answer: str, fault: str) -> None:
        """Record a checked self-play task proposal. `fault` names the reason for its rejection; empty if accepted."""
        self.verdicts.append(Verdict(prompt, answer, fault))
        self.add("proposals/accepted", float(not fault))

    def sampled(
        self, skills: Sequence[str], rewards_NG: torch.Tensor, advantages_NG: torch.Tensor, tokens: int
    ) -> None:
        """Record one step's samples: the skill of each of N tasks, and rewards and advantages [N, G]."""
        for skill, group in zip(skills, rewards_NG.tolist(), strict=True):
            self.rewards[skill] += group
        self.add("zero_advantage", float((advantages_NG == 0).all(dim=1).sum()), len(advantages_NG))
        self.tokens += tokens

    def measure_lengths(
        self, tasks: Sequence[Task], completions: Sequence[Sequence[int]], limit: int, end_ids: Sequence[int]
    ) -> None:
        """Record the mean completion length in tokens, and the share cut off at `limit`.

        Do nothing unless at least one task comes from a user's dataset.
        """
        if any(task.example is not None for task in tasks):
            self.add("sampled/length", sum(map(len, completions)), len(completions))
            self.add("sampled/truncated", sum(find_truncated(completions, limit, end_ids)), len(completions))

    def attempted(
        self, tasks: Sequence[Task], texts: Sequence[str], rewards_NG: torch.Tensor, policy: bytes
    ) -> None:
        """Record the completions of N tasks, grouped by task.

        `policy` is the digest of the adapter that sampled them.
        """
        repeated = [task for task in tasks for _ in range(rewards_NG.shape[1])]
        for task, text, reward in zip(repeated, texts, rewards_NG.flatten().tolist(), strict=True):
            self.attempts.append(Attempt(task, str(text), reward, policy.hex()))

    def report(
        self,
        steps: int,
        figures: Mapping[str, float] | None = None,
        shared: tuple[Proposal, ...] = (),
        probed: dict[str, tuple[float, int]] | None = None,
    ) -> LearnReport:
        """Build the round's report from the accumulated metrics; a mean without samples is 0.

        The second argument adds or overrides named metrics. `steps`, `shared` and `probed` are passed to `LearnReport`.
        """
        all_rewards = [reward for values in self.rewards.values() for reward in values]
        metrics = self.metrics | {name: self._mean(name) for name in self.sums if "/" in name}
        faults = Counter(verdict.fault for verdict in self.verdicts if verdict.fault)
        metrics |= {
            f"proposals/rejected_{fault}": count / len(self.verdicts) for fault, count in faults.items()
        }
        return LearnReport(
            reward=_mean(all_rewards),
            loss=self._mean("loss"),
            kl=self._mean("kl"),
            grad_norm=self._mean("grad_norm"),
            mismatch=self._mean("mismatch"),
            tokens=self.tokens,
            steps=steps,
            zero_advantage=self._mean("zero_advantage"),
            rewards={skill: _mean(values) for skill, values in sorted(self.rewards.items())},
            seconds=dict(self.seconds),
            attempts=tuple(self.attempts),
            figures=metrics
            | dict(figures or {})
            | {f"skipped/{name}": float(n) for name, n in (+self.skips).items()},
            shared=shared,
            clip_fraction=self._mean("clip_fraction"),
            cpu_seconds=dict(self.cpu_seconds),
            probed=probed,
            verdicts=tuple(self.verdicts),
            taught=tuple(self.taught),
        )

    def _mean(self, name: str) -> float:
        """Return the mean of the values added under `name`, or 0 if there are none."""
        return self.sums[name] / self.counts[name] if self.counts[name] else 0.0


def _mean(values: Sequence[float]) -> float:
    """Return the mean, or 0 without values."""
    return sum(values) / len(values) if values else 0.0
