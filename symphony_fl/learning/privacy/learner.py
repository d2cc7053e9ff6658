"""DP-SGD on an agent's rows: on their answers as targets, or by GRPO with all groups of a unit clipped together.

Only LoRA's B trains, because noise on both factors multiplies (Sun et al., "FFA-LoRA", ICLR 2024). The report holds
nothing that depends on the rows, and a unit that fails is left out with a warning in the local log.
"""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.privacy import mechanism
from symphony_fl.learning.privacy.factors import select_factors, train_only
from symphony_fl.learning.privacy.mechanism import Gradient
from symphony_fl.learning.privacy.targets import TargetGradients
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.rewards import take_reward_metrics
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skipped import Unusable

logger = logging.getLogger(__name__)

MAX_UNIT_ROWS = 4  # per step, drawn at random; clipping leaves little gain from more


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
        self.parameters = select_factors(self.grpo.gradient.policy, self.layers)
        self._step = 0

    def improve(self, round: int, steps: int) -> LearnReport:
        """Take up to `steps` steps, while the budget lasts. The report's `steps` are those taken."""
        gradient, taken = self.grpo.gradient, 0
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
        gradient, rng, units, meter = self.grpo.gradient, secrets.SystemRandom(), [], Meter()
        for rows in map(self.units.__getitem__, drawn):
            tasks = list(map(self.skill.get_task, rng.sample(rows, min(len(rows), MAX_UNIT_ROWS))))
            if tasks := gradient.readable(
                [one for one in tasks if one.answer or not self.grpo.supervision], meter
            ):
                units.append(tasks)
        if meter.skips:
            logger.warning("a private step left out %d rows that exceed the context", meter.skips.total())
        if self.grpo.supervision:
            gradients = TargetGradients(
                gradient.policy, gradient.settings, self.parameters, self.skill
            ).compute(units)
        else:
            gradients = self._compute_policy_gradients(units)
        with train_only(gradient.policy, self.parameters):
            return mechanism.sum_clipped_gradients(self.parameters, gradients, self.clip)

    def _compute_policy_gradients(self, units: Sequence[Sequence[Task]]) -> Iterator[Gradient]:
        """Yield each unit's GRPO gradient. Units are scored separately, since a reward may compare its inputs."""
        for tasks in units:
            try:
                rollout = self.grpo.sample_groups(tasks, secrets.randbits(32), Meter())
                scored, _ = self.grpo.score_rollout(tasks, rollout, self._step, Meter())
                yield mechanism.sum_gradients(self.grpo.gradient.compute_losses(scored), self.parameters)
            except (SkillError, Unusable) as error:  # a failed round would reveal that the unit was drawn
                logger.warning("a private step left out a unit: %s", error)
            finally:
                take_reward_metrics([self.skill.name])

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state."""
        return self.grpo.state()

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`."""
        self.grpo.load_state(state)
