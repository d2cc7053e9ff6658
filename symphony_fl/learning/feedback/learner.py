"""A round of an agent that people taught: first its own tasks, then their feedback, on one adapter (section 5.5).

    sample -> model -> feedback -> algorithm -> agent

The recipe says which kinds of feedback go to which algorithm, from which round on, how often, and how many optimizer
steps each gets beside those of self-play. What is learnt is in the adapter, and travels as always.

The store is read and never written here. What a round learnt is committed with the round's adapter, so a round that was
killed is repeated from the same beginning.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

import numpy as np

from symphony_fl.learning.feedback.algorithms.private_dpo import PrivateDPO
from symphony_fl.learning.feedback.algorithms.rehearsal import Rehearsal
from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content
from symphony_fl.learning.feedback.privacy import RandomizedLabels
from symphony_fl.learning.feedback.readable import readable_contents
from symphony_fl.learning.feedback.rendering import extract_content
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.report import Learner, LearnReport, Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skipped import TooLong
from symphony_fl.learning.tasks.task_sampler import Sampler

_STREAM = 0x4642  # separates this learner's random stream from others drawn from the same seed
_JUDGE, _LESSONS = "judge/", "lessons/"  # before the names of their state


class Algorithm(Protocol):
    """Learns from some kinds of records."""

    @property
    def kinds(self) -> tuple[str, ...]: ...

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """A round on these records."""
        ...


@dataclass(frozen=True)
class Lessons:
    """When and how much is learnt from feedback.

    Attributes
    ----------
    first_round, every : the rounds with lessons are first_round, first_round + every, ...
    steps, batch : optimizer steps of each algorithm in such a round, and records in each.
    replay : answers that are rehearsed in each step, to a record.
    kl : weight of the divergence from the reference policy on these.
    from_start : the reference policy is the one that the run began with; else that of the round's beginning.
    """

    first_round: int
    every: int
    steps: int
    batch: int
    replay: float
    kl: float
    from_start: bool

    def due(self, round: int) -> bool:
        """Whether a round has lessons."""
        return round >= self.first_round and (round - self.first_round) % self.every == 0


class TaughtLearner:
    """A learner of tasks, and lessons after its steps.

    Parameters
    ----------
    learner : of tasks.
    gradient : trains the same adapter, with moments of its own. Adam divides by the size of past gradients, which are
        larger here: with shared moments, tasks taught next to nothing any more.
    algorithms : in the order in which they are used.
    open_store : the agent's feedback; closed after each round.
    labels : makes labels private, if they are to be; then only what it knows is learnt from.
    start : the adapter that the run began with, float32 [P].
    rehearsed : draws the tasks that are rehearsed.
    judge : the reward model that an algorithm has, if any.
    skills : the run's skills, which render the prompts of their records.
    """

    def __init__(
        self,
        learner: Learner,
        gradient: PolicyGradient,
        lessons: Lessons,
        algorithms: Sequence[Algorithm],
        open_store: Callable[[], FeedbackStore],
        start: np.ndarray,
        rehearsed: Sampler,
        seed: int,
        judge: RewardModel | None = None,
        labels: RandomizedLabels | None = None,
        skills: Sequence[str] = (),
    ) -> None:
        self.learner = learner
        self.gradient = gradient
        self.lessons = lessons
        self.algorithms = algorithms
        self.open_store = open_store
        self.start = start
        self.rehearsed = rehearsed
        self.seed = seed
        self.judge = judge
        self.labels = labels
        self.skills = skills

    def improve(self, round: int, steps: int) -> LearnReport:
        """``steps`` steps on tasks, then the lessons if any are due."""
        report = self.learner.improve(round, steps)
        if not self.lessons.due(round):
            return report
        meter, used = Meter(), 0
        store = self.open_store()
        try:
            for place, algorithm in enumerate(self.algorithms):
                used += self._lesson(algorithm, store, round, place, meter)
        finally:
            store.close()
        told = meter.report(self.lessons.steps)
        figures = {"feedback/records": float(used), "feedback/kl": told.kl}
        if meter.counts["loss"]:  # not of an algorithm whose loss is private
            figures["feedback/loss"] = told.loss
        figures["seconds/feedback"] = sum(told.seconds.values())
        for name, count in told.figures.items():  # what was skipped
            figures[name] = report.figures.get(name, 0.0) + count
        return replace(report, figures=report.figures | figures)

    def state(self) -> dict[str, np.ndarray]:
        """The state of both optimizers, and the reward model's."""
        judge = {} if self.judge is None else self.judge.state()
        parts = ((_LESSONS, self.gradient.state()), (_JUDGE, judge))
        return self.learner.state() | {
            f"{prefix}{name}": array for prefix, part in parts for name, array in part.items()
        }

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Take back what `state` gave; raises ValueError where it does not fit."""
        lessons, judge = (
            {name.removeprefix(prefix): array for name, array in state.items() if name.startswith(prefix)}
            for prefix in (_LESSONS, _JUDGE)
        )
        self.learner.load_state(
            {name: array for name, array in state.items() if not name.startswith((_LESSONS, _JUDGE))}
        )
        if lessons:  # an agent that had none yet begins anew
            self.gradient.load_state(lessons)
        if self.judge is not None and judge:
            self.judge.load_state(judge)

    def _lesson(
        self, algorithm: Algorithm, store: FeedbackStore, round: int, place: int, meter: Meter
    ) -> int:
        """One algorithm's steps; how many records it was given."""
        sequence = np.random.SeedSequence([self.seed, _STREAM, round, place])
        seeds = sequence.generate_state(2)
        plan = self.lessons
        wanted = plan.steps * plan.batch
        if isinstance(
            algorithm, PrivateDPO
        ):  # whose privacy is reckoned from every record's chance to be in a step
            wanted = sum(store.count(kind, held_out=False) for kind in algorithm.kinds)
        rng = np.random.default_rng(sequence)
        records = (
            store.draw(algorithm.kinds, wanted, rng)
            if self.labels is None
            else self.labels.draw_records(store, wanted, rng)
        )
        drawn = [extract_content(record, self.skills) for record in records]
        if not drawn:
            return 0
        reference = self.start if plan.from_start else self.gradient.policy.get()
        student = Student(
            self.gradient, reference, plan.steps, plan.batch, int(seeds[0]), meter,
            self._rehearsal(reference, round, place, int(seeds[1])), len(drawn),
        )  # fmt: skip
        settings = self.gradient.settings
        contents = readable_contents(drawn, self.gradient.policy.base, settings.form, settings.max_new_tokens)
        meter.skips[TooLong.name] += len(drawn) - len(contents)
        if not contents:
            return 0
        with meter.skipping():
            algorithm.learn(student, contents)
        return len(contents)

    def _rehearsal(self, reference: np.ndarray, round: int, place: int, seed: int) -> Rehearsal | None:
        plan = self.lessons
        rows = math.ceil(plan.replay * plan.batch)
        if not rows or not plan.kl:
            return None
        tasks = self.rehearsed.sample(rows * plan.steps, round, place)
        form, base = self.gradient.settings.form, self.gradient.policy.base
        prompts = [form.prompt(base, task) for task in self.gradient.readable(tasks, Meter())]
        return Rehearsal(self.gradient, reference, prompts, rows, plan.kl, seed) if prompts else None
