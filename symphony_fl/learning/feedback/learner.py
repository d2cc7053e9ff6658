"""A learner that trains one adapter on the agent's tasks and then on stored feedback (section 5.5).

    sample -> model -> feedback -> algorithm -> agent

The recipe sets which algorithm uses which kinds of feedback, from which round, how often, and for how many
optimizer steps in addition to self-play. The result is part of the adapter and is exchanged like any other
update.

The store is only read here. A round's result is committed with its adapter, so an interrupted round repeats
from the same state.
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
from symphony_fl.learning.feedback.contents import Content, Demonstration
from symphony_fl.learning.feedback.privacy import RandomizedLabels
from symphony_fl.learning.feedback.readable import readable_contents
from symphony_fl.learning.feedback.rendering import extract_content
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.report import Learner, LearnReport, Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skipped import PromptTooLong
from symphony_fl.learning.tasks.task_sampler import Sampler

_STREAM = 0x4642  # separates this learner's random stream from others drawn from the same seed

# Prefixes of state keys
_JUDGE = "judge/"
_OPTIMIZER = "lessons/"


class Algorithm(Protocol):
    """A training algorithm for certain kinds of feedback records."""

    @property
    def kinds(self) -> tuple[str, ...]:
        """The kinds of records (keys of `CONTENTS`) that the algorithm trains on."""
        ...

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on these records."""
        ...


@dataclass(frozen=True)
class Lessons:
    """The schedule and hyperparameters of the feedback training phase.

    Attributes
    ----------
    first_round, every : the phase runs in rounds first_round, first_round + every, ...
    steps, batch : optimizer steps per algorithm and phase, and records per step.
    replay : rehearsed answers per record in each step.
    kl : coefficient of the KL penalty on the rehearsed answers.
    from_start : use the run's initial adapter as the reference policy, instead of the adapter at the start of
        each algorithm's steps.
    all_demonstrations : also train on those of held-out prompts, because people expect each correction to count.
    """

    first_round: int
    every: int
    steps: int
    batch: int
    replay: float
    kl: float
    from_start: bool
    all_demonstrations: bool = False

    def due(self, round: int) -> bool:
        """Return whether the round includes feedback training."""
        return round >= self.first_round and (round - self.first_round) % self.every == 0


class TaughtLearner:
    """Wraps a task learner and trains on feedback after its steps.

    Parameters
    ----------
    learner : the task learner.
    gradient : trains the same adapter with separate Adam moments. Feedback gradients are larger, so shared
        moments would shrink the task updates to almost nothing.
    algorithms : run in this order.
    open_store : opens the agent's feedback store, which is closed after each round.
    labels : optional randomized response. If set, only its randomized preferences are trained on.
    start : the run's initial adapter, float32 [P].
    rehearsed : samples the tasks to rehearse.
    judge : the reward model, if an algorithm uses one.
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
        """Train for ``steps`` steps on tasks, then on feedback if the round is scheduled for it."""
        report = self.learner.improve(round, steps)
        if not self.lessons.due(round):
            return report
        meter = Meter()
        used = 0
        store = self.open_store()
        try:
            for index, algorithm in enumerate(self.algorithms):
                used += self._run_algorithm(algorithm, store, round, index, meter)
        finally:
            store.close()
        feedback_report = meter.report(self.lessons.steps)
        metrics = {"feedback/records": float(used), "feedback/kl": feedback_report.kl}
        if meter.counts["loss"]:  # a private algorithm reports no loss
            metrics["feedback/loss"] = feedback_report.loss
        metrics["seconds/feedback"] = sum(feedback_report.seconds.values())
        for name, count in feedback_report.figures.items():  # counts of skipped records and steps
            metrics[name] = report.figures.get(name, 0.0) + count
        return replace(report, figures=report.figures | metrics)

    def state(self) -> dict[str, np.ndarray]:
        """Return the state of both optimizers and of the reward model."""
        judge = {} if self.judge is None else self.judge.state()
        parts = ((_OPTIMIZER, self.gradient.state()), (_JUDGE, judge))
        return self.learner.state() | {
            f"{prefix}{name}": array for prefix, part in parts for name, array in part.items()
        }

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Restore the state returned by `state`. Raise ValueError if it is incompatible."""
        optimizer_state, judge = (
            {name.removeprefix(prefix): array for name, array in state.items() if name.startswith(prefix)}
            for prefix in (_OPTIMIZER, _JUDGE)
        )
        self.learner.load_state(
            {name: array for name, array in state.items() if not name.startswith((_OPTIMIZER, _JUDGE))}
        )
        if optimizer_state:  # absent before the first feedback phase
            self.gradient.load_state(optimizer_state)
        if self.judge is not None and judge:
            self.judge.load_state(judge)

    def _run_algorithm(
        self, algorithm: Algorithm, store: FeedbackStore, round: int, index: int, meter: Meter
    ) -> int:
        """Draw training records for the round's ``index``-th algorithm, run its steps and return the number used.

        Records that do not fit the model are dropped and counted as skipped.
        """
        sequence = np.random.SeedSequence([self.seed, _STREAM, round, index])
        seeds = sequence.generate_state(2)
        plan = self.lessons
        num_records = plan.steps * plan.batch
        # Privacy accounting assumes that each step samples from all records.
        if isinstance(algorithm, PrivateDPO):
            num_records = sum(store.count(kind, held_out=False) for kind in algorithm.kinds)
        rng = np.random.default_rng(sequence)
        uses_all = plan.all_demonstrations and algorithm.kinds == (Demonstration.kind,)
        records = (
            store.draw(algorithm.kinds, num_records, rng, held_out=None if uses_all else False)
            if self.labels is None
            else self.labels.draw_records(store, num_records, rng)
        )
        drawn = [extract_content(record, self.skills) for record in records]
        if not drawn:
            return 0
        reference = self.start if plan.from_start else self.gradient.policy.get()
        student = Student(
            self.gradient, reference, plan.steps, plan.batch, int(seeds[0]), meter,
            self._build_rehearsal(reference, round, index, int(seeds[1])), len(drawn),
        )  # fmt: skip
        settings = self.gradient.settings
        contents = readable_contents(drawn, self.gradient.policy.base, settings.form, settings.max_new_tokens)
        meter.skips[PromptTooLong.name] += len(drawn) - len(contents)
        if not contents:
            return 0
        with meter.skipping():
            algorithm.learn(student, contents)
        return len(contents)

    def _build_rehearsal(self, reference: np.ndarray, round: int, index: int, seed: int) -> Rehearsal | None:
        """Sample the reference policy's answers for the KL penalty; return None if it is disabled or no task fits."""
        plan = self.lessons
        rows = math.ceil(plan.replay * plan.batch)
        if not rows or not plan.kl:
            return None
        tasks = self.rehearsed.sample(rows * plan.steps, round, index)
        form = self.gradient.settings.form
        base = self.gradient.policy.base
        prompts = [form.prompt(base, task) for task in self.gradient.readable(tasks, Meter())]
        return Rehearsal(self.gradient, reference, prompts, rows, plan.kl, seed) if prompts else None
