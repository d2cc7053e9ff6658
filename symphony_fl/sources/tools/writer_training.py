"""GRPO on the writer (eq. 6), for turns that pass the checks and that the solver reads back rightly.

    reward = 0 for a fault, and otherwise 1 + the solver's probability of the planned call

The writer's adapter stays on its device, with the optimizer's state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import torch

from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored
from symphony_fl.learning.rl.demonstrations import compute_episode_losses
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.sources.tools.composer import Composer
from symphony_fl.sources.tools.plans import Plan
from symphony_fl.sources.tools.targets import encode_targets
from symphony_fl.sources.tools.writing import TEMPERATURE, Attempt, Writer, check_wording, count_turn_tokens
from symphony_fl.tools.tool import Signature

GROUPS = 6  # per round
RATE = 2e-4  # at a weight of 1
_ADAPTER = "adapter"


@dataclass
class WriterTrainer:
    """Takes a step per round on groups of `group` wordings. `state` is empty until the first."""

    group: int
    weight: float
    state: dict[str, np.ndarray] = field(default_factory=dict)

    def update_writer(self, writer: Writer) -> Writer:
        """Return the writer as it has been trained so far."""
        return replace(writer, trained=self.state.get(_ADAPTER))

    def train(
        self,
        solver: PolicyGradient,
        composer: Composer,
        tools: Sequence[Signature],
        plans: Sequence[Plan],
        meter: Meter,
    ) -> None:
        """Train the composer's writer on the first turns of some plans for these tools."""
        writer = composer.writer
        if not (rows := [plan for plan in plans[:GROUPS] for _ in range(self.group)]):
            return
        cues = [plan.cues[0] for plan in rows]
        limit = count_turn_tokens(cues)
        seed = composer.rng.getrandbits(31)
        rollout = writer.sample([(cue.format_prompt(), "\n") for cue in cues], limit, TEMPERATURE, seed)
        attempts = [
            check_wording(cue, text, composer.planner.list_texts(cue.tool["name"]))
            for cue, text in zip(cues, rollout.texts, strict=True)
        ]
        rewards = _reward_attempts(
            solver, composer, tools, rows, writer.reject_unclear(attempts, composer.tools)
        )
        meter.add("proposals/reward", sum(rewards), len(rewards))
        policy = writer.policy
        settings = GRPOSettings(GROUPS, self.group, self.weight * RATE, limit, temperature=TEMPERATURE)
        with policy.holding(writer.get_vector()):
            gradient = PolicyGradient(policy, settings)
            if self.state:
                gradient.load_state({name: one for name, one in self.state.items() if name != _ADAPTER})
            advantages = group_advantages(torch.tensor(rewards).view(-1, self.group)).flatten()
            gradient.update([Scored(rollout, gradient.digest(), advantages, self.group)], seed, Meter())
            self.state = gradient.state() | {_ADAPTER: policy.get()}


def _reward_attempts(
    solver: PolicyGradient,
    composer: Composer,
    tools: Sequence[Signature],
    plans: Sequence[Plan],
    attempts: Sequence[Attempt],
) -> list[float]:
    """Return the reward of each plan's first turn. The solver reads back the first call, complete or not."""
    targets = {}
    for row, (plan, attempt) in enumerate(zip(plans, attempts, strict=True)):
        if not attempt.fault:
            dialogue = composer.compose(plan, [attempt.wording]).dialogue
            if target := next(
                encode_targets(solver.policy.base, solver.settings.form, tools, dialogue), None
            ):
                targets[row] = target
    chances: list[float] = []
    with torch.no_grad():
        list(compute_episode_losses(solver, list(targets.values()), chances) if targets else ())
    read_back: Mapping[int, float] = dict(zip(targets, chances, strict=True))
    return [1 + read_back[row] if row in read_back else 0.0 for row in range(len(plans))]
