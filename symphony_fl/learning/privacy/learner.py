"""DP-SGD on an agent's rows: on their answers as targets, or by GRPO with all groups of a unit clipped together.

Only LoRA's B trains, because noise on both factors multiplies (Sun et al., "FFA-LoRA", ICLR 2024). The report holds
nothing that depends on the rows, and a unit that fails is left out with a warning in the local log.
"""

from __future__ import annotations

import logging
import random
import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from symphony_fl.learning.privacy import mechanism
from symphony_fl.learning.privacy.factors import drop_routed_factors, select_factors, train_only
from symphony_fl.learning.privacy.mechanism import Gradient
from symphony_fl.learning.privacy.pass_size import MAX_UNIT_ROWS, count_sampled_units
from symphony_fl.learning.privacy.targets import TargetGradients
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skipped import Unusable

logger = logging.getLogger(__name__)


class DrawnUnit(NamedTuple):
    """A unit's rows in one step, and the seed of each of their samples."""

    tasks: list[Task]
    seeds: list[int]


@dataclass
class PrivateLearner:
    """A `Learner` on the `units` of a skill's rows. `charge` stores a step's spending, or returns False."""

    grpo: GRPO
    skill: PromptAnswer
    units: Sequence[Sequence[int]]
    rate: float
    clip: float
    noise: float
    charge: Callable[[], bool]
    layers: float = 1.0

    def __post_init__(self) -> None:
        policy = self.grpo.gradient.policy
        self.parameters = drop_routed_factors(policy, select_factors(policy, self.layers))
        self._step = 0

    def improve(self, round: int, steps: int) -> LearnReport:
        """Take up to `steps` steps, while the budget lasts. The report's `steps` are those taken."""
        gradient = self.grpo.gradient
        taken = 0
        while taken < steps and self.charge():
            self._step = (round - 1) * steps + taken
            total = mechanism.compute_noisy_sum(
                self.sum_clipped,
                len(self.units),
                self.rate,
                self.noise * self.clip,
                mechanism.SecretGenerator(),
            )
            gradient.optimizer.rate = gradient.settings.compute_rate(round, taken, steps)
            # Adam needs no division by the batch size. Frozen factors get zeros, so that all moments count the step.
            noisy = dict(zip(self.parameters, total, strict=True))
            gradient.step(((one * noisy.get(one, 0)).sum() for one in gradient.policy.parameters()), Meter())
            taken += 1
        return Meter().report(taken)

    def sum_clipped(self, drawn: Sequence[int]) -> Gradient:
        """Return the sum of these units' clipped gradients."""
        policy = self.grpo.gradient.policy
        meter = Meter()
        units = [self._draw_rows(self.units[index], meter) for index in drawn]
        units = [unit for unit in units if unit.tasks]
        if meter.skips:
            logger.warning("a private step left out %d rows that exceed the context", meter.skips.total())
        if self.grpo.supervision:
            targets = TargetGradients(policy, self.grpo.settings, self.parameters, self.skill)
            gradients = targets.compute([unit.tasks for unit in units])
        else:
            gradients = self._compute_policy_gradients(units)
        with train_only(policy, self.parameters):
            return mechanism.sum_clipped_gradients(self.parameters, gradients, self.clip)

    def _draw_rows(self, rows: Sequence[int], meter: Meter) -> DrawnUnit:
        """Draw a unit's rows and seeds with randomness of its own, and drop the unusable rows."""
        rng = random.Random(secrets.randbits(128))
        tasks = list(map(self.skill.get_task, rng.sample(rows, min(len(rows), MAX_UNIT_ROWS))))
        if self.grpo.supervision:
            tasks = [task for task in tasks if task.answer]
        try:
            tasks = self.grpo.gradient.readable(tasks, meter)
        except SkillError as error:
            _report_failure(error)
            tasks = []
        return DrawnUnit(tasks, [rng.getrandbits(32) for _ in range(len(tasks) * self.grpo.settings.samples)])

    def _compute_policy_gradients(self, units: Sequence[DrawnUnit]) -> Iterator[Gradient]:
        """Yield each unit's GRPO gradient. Units are scored separately, since a reward may compare its inputs."""
        size = count_sampled_units(has_tools=self.skill.runs_tools)
        for start in range(0, len(units), size):
            for tasks, rollout in self._sample_groups(units[start : start + size]):
                try:
                    scored, _ = self.grpo.score_rollout(tasks, rollout, self._step, Meter())
                    yield mechanism.sum_gradients(self.grpo.gradient.compute_losses(scored), self.parameters)
                except (SkillError, Unusable) as error:
                    _report_failure(error)
                finally:
                    take_reward_metrics([self.skill.name])

    def _sample_groups(self, units: Sequence[DrawnUnit]) -> Iterator[tuple[list[Task], Rollout]]:
        """Yield each unit's tasks and samples from one batch. If it fails, the units repeat their seeds one by one."""
        tasks = [task for unit in units for task in unit.tasks]
        seeds = [seed for unit in units for seed in unit.seeds]
        try:
            rollout = self.grpo.sample_groups(tasks, seeds, Meter())
        except (SkillError, Unusable) as error:
            if len(units) == 1:
                _report_failure(error)
                return
            rollout = None
        if rollout is None or (len(units) > 1 and self._depends_on_batch(rollout)):
            for unit in units:
                yield from self._sample_groups([unit])
            return
        group = len(rollout.texts) // len(tasks)
        start = 0
        for unit in units:
            end = start + group * len(unit.tasks)
            yield unit.tasks, rollout.select(range(start, end))
            start = end

    def _depends_on_batch(self, rollout: Rollout) -> bool:
        """Return whether the longest row may have changed the samples of the others."""
        tokens = rollout.prompt_ids.shape[1] + self.grpo.settings.max_new_tokens
        return mechanism.couples_rows(self.grpo.gradient.policy, tokens)

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state."""
        return self.grpo.state()

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`."""
        self.grpo.load_state(state)


def _report_failure(error: Exception) -> None:
    """Log a unit's failure locally. A failed round would reveal that the unit was drawn."""
    logger.warning("a private step left out a unit: %s", error)
