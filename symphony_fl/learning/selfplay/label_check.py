"""Round-trip check of a proposed label: the solver, which does not see it, must arrive at the same answer."""

from __future__ import annotations

from collections.abc import Sequence

from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.skills import Task

ROUND_TRIP = "round_trip"  # the reason recorded for a rejected label


def confirm_labels(
    gradient: PolicyGradient,
    tasks: Sequence[Task],
    agreement: float,
    seed: int,
    meter: Meter,
    match: float = SOLVED,
) -> dict[Task, float]:
    """Sample answers to the tasks, and return those whose label the model reproduces, with its success rate.

    A sample succeeds with a score of at least `match`, and a task needs a success rate of at least `agreement`. Tasks
    that exceed the model's context are dropped.
    """
    tasks = gradient.readable(tasks, meter) if tasks else []
    if not tasks:
        return {}
    with meter.clock("generate"):
        rollout = gradient.answers(tasks, gradient.settings.samples, seed)
    meter.tokens += int(rollout.completion_mask.sum())
    rates = (score_groups(tasks, rollout.texts)[1] >= match).double().mean(dim=1).tolist()
    return {task: rate for task, rate in zip(tasks, rates, strict=True) if rate >= agreement}
