"""GRPO on the adapter: the local learner of eq. 7, a small loop for many short rounds.

Shao et al., "DeepSeekMath", arXiv 2402.03300, section 4.1: for each prompt a group of samples, each sample's
advantage is its reward relative to its group, no value function, PPO's clipped ratio per token.

Departures from the paper, all but the last two by settings:
- Advantages are not divided by the group's standard deviation, and the loss is divided by a constant instead of
  each completion's length (``scale_rewards="none"``, ``normalization="dr_grpo"``): both divisions bias the gradient,
  towards questions nearly always or nearly never solved and towards long wrong answers. Liu et al., "Understanding
  R1-Zero-Like Training" (Dr. GRPO), arXiv 2503.20783. The paper's own are "group" and "sequence".
- The upper clip is wider than the lower one ("clip-higher"): a symmetric one holds down rare right answers. Yu et
  al., "DAPO", arXiv 2503.14476, section 3.1; ``normalization="token"`` is its section 3.3.
- No KL term unless ``kl`` > 0; then k3 against the base model or a fixed adapter (the paper renews its reference
  between iterations).
- A completion that the token limit cuts off loses ``truncation_penalty`` of its reward. Metrics keep the raw reward.
- The old policy of the ratio is the one that sampled, by the log-probabilities it sampled with.
- Groups whose samples all have the same reward have no advantage and, without a KL term, no gradient: they are left out
  of the forward pass but count in every denominator, so the gradient is that of the whole batch.

Shapes: N prompts, G samples each, B = N G rows, P prompt and T completion tokens; adapter parameters: size.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import numpy as np
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.backtracking import CHECKED_ROWS, backtrack, measure_best_samples
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.exploration import sample_with_detours, select_groups
from symphony_fl.learning.rl.grpo_loss import compute_likelihood_weights, group_advantages, mixed_advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.probes import Probes
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.rl.solutions import SOLUTION_WEIGHT, Solution, select_better
from symphony_fl.learning.rl.supervised import Supervision
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import Sampler
from symphony_fl.tools.episode import measure_episodes, release_episodes

_STREAM = 0x47  # separates the learner's random stream from others drawn from the same seed


@dataclass(frozen=True)
class Baseline:
    """The shared reward as a baseline across agents and rounds (section 5.2 (4)): skill -> value, and its weight."""

    values: Mapping[str, float]
    weight: float


@dataclass(frozen=True)
class Places:
    """The GRPO prompts and the supervised targets of a step that proposals may fill."""

    prompts: int
    targets: int = 0


Draft = Scored | Callable[[Mapping[Task, float]], list[Scored]]
"""A proposer's scored rollout, or a function that scores its rollouts by the solver's success in the step."""


class TaskProposer(Protocol):
    """A source of model-written tasks that are mixed with the given ones."""

    def propose(
        self, gradient: PolicyGradient, round: int, meter: Meter
    ) -> tuple[list[Task], Sequence[Draft]]:
        """Return new tasks, and the rollouts on which the proposer is trained."""
        ...


class GRPO:
    """A GRPO learner that trains the adapter of ``policy`` in place. `state` returns its optimizer's state.

    ``reference`` is the adapter, float32 [size], that the KL term refers to; by default the base model.
    The tasks of ``solutions`` take up to half of the prompts, and a solution is taught if it beats their group.
    """

    def __init__(
        self,
        policy: Policy,
        sampler: Sampler,
        settings: GRPOSettings,
        seed: int,
        baseline: Baseline | None = None,
        probes: Probes | None = None,
        supervision: Supervision | None = None,
        proposer: TaskProposer | None = None,
        places: Places | None = None,
        reference: np.ndarray | None = None,
        solutions: Mapping[Task, Solution] | None = None,
    ) -> None:
        self.solutions = solutions or {}
        self.anchor = Anchor(settings.kl, reference) if settings.kl else None
        self.places = places or Places(settings.prompts // 2)
        self.supervision = supervision
        self.proposer = proposer
        self.probes = probes
        self.baseline = baseline
        self.sampler = sampler
        self.settings = settings
        self.seed = seed
        self.gradient = PolicyGradient(policy, settings, whiten=settings.optimizer == "whitened")
        self._measure_step: Callable[[], float] | None = None  # a loss that the last step should have lowered

    def improve(self, round: int, steps: int) -> LearnReport:
        """Train the adapter for one round of ``steps`` GRPO steps (eq. 7), and return the round's metrics.

        Probes and task proposals, if configured, run first. Unusable steps are skipped and counted. On one machine the
        result is deterministic in (adapter, optimizer state, seed, round, steps).
        """
        meter = Meter()
        start = self.gradient.policy.get()
        self.gradient.start_round()
        self._measure_step = None
        probed = None if self.probes is None else self.probes.probe(self.gradient, round, meter)
        proposals: list[Task] = []
        drafts: Sequence[Draft] = []
        if self.proposer is not None and steps:
            with meter.skipping():
                proposals, drafts = self.proposer.propose(self.gradient, round, meter)
        for step in range(steps):
            self.gradient.optimizer.rate = self.settings.compute_rate(round, step, steps)
            tasks, targets = self.compose_step(proposals[step::steps], round, step)
            received = list(self.solutions)[step::steps][: len(tasks) // 2]
            tasks[: len(received)] = received
            with meter.skipping():
                seeds = np.random.SeedSequence([self.seed, _STREAM, round, step]).generate_state(2)
                if not self.settings.prompts:
                    self._teach(targets, int(seeds[1]), meter)
                elif tasks := self.gradient.readable(tasks, meter):
                    self._step(
                        tasks, targets, [] if step else drafts, seeds, (round - 1) * steps + step, meter
                    )
        if self.settings.backtrack and self._measure_step:
            if (share := backtrack(self.gradient.policy, start, self._measure_step)) < 1:
                meter.metrics["step/undone"] = 1 - share
        return meter.report(steps, probed=probed)

    def compose_step(self, proposals: Sequence[Task], round: int, step: int) -> tuple[list[Task], list[Task]]:
        """Return a step's GRPO tasks and supervised tasks: model-written `proposals` up to `places`, the rest sampled.

        GRPO takes the first proposals, and supervision the last. Sampled targets without an answer are dropped.
        """
        mixed_in = list(proposals[: self.places.prompts])
        tasks = []
        if self.settings.prompts:
            tasks = self.sampler.sample(self.settings.prompts - len(mixed_in), round, step) + mixed_in
        if self.supervision is None:
            return tasks, []
        taught = list(proposals[::-1][: self.places.targets])
        sampled = self.supervision.sampler.sample(self.supervision.rows - len(taught), round, step)
        return tasks, [task for task in sampled if task.answer] + taught

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state; see `PolicyGradient.state`."""
        return self.gradient.state()

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`. Raises ValueError if it does not fit the adapter."""
        self.gradient.load_state(state)

    def _teach(self, targets: list[Task], seed: int, meter: Meter) -> None:
        """Update the adapter on supervised targets alone."""
        if self.supervision and (targets := self.gradient.readable(targets, meter)):
            losses = partial(self.supervision.compute_losses, self.gradient, targets, meter)
            self.gradient.update([], seed, meter, extra_losses=losses)
            self._measure_step = partial(self.supervision.measure, self.gradient, targets[:CHECKED_ROWS])

    def _step(
        self,
        tasks: list[Task],
        targets: list[Task],
        drafts: Sequence[Draft],
        seeds: np.ndarray,
        global_step: int,
        meter: Meter,
    ) -> None:
        """Sample and score answers to `tasks`, record the metrics, and update the adapter.

        The update includes the supervised loss on `targets`, and `drafts`, the task proposer's rollouts.
        """
        targets = self.gradient.readable(targets, meter)
        only_unsolved = self.supervision is not None and self.supervision.only_unsolved
        if only_unsolved and targets:
            rollout, targets = self._attempt_targets(tasks, targets, int(seeds[0]), global_step, meter)
        else:
            rollout = self.sample_groups(tasks, int(seeds[0]), meter)
        scored, scores_NG = self.score_rollout(tasks, rollout, global_step, meter)
        losses = None
        if only_unsolved:
            targets += _list_unsolved(tasks, scores_NG)
        if better := select_better(self.solutions, tasks, scores_NG.mean(dim=1).tolist()):
            meter.metrics["solutions/taught"] = meter.metrics.get("solutions/taught", 0.0) + len(better)
        self._measure_step = partial(measure_best_samples, self.gradient.policy, scored)
        if targets := targets + better:
            supervision = self.supervision or Supervision(self.sampler, 0, SOLUTION_WEIGHT)
            self._measure_step = partial(supervision.measure, self.gradient, targets[:CHECKED_ROWS])
            # Solutions are selected for being hard, so their loss must not look like divergence.
            losses = partial(
                supervision.compute_losses, self.gradient, targets, meter if self.supervision else Meter()
            )
        rates = dict(zip(tasks, scores_NG.mean(dim=1).tolist(), strict=True))
        proposed = [one for draft in drafts for one in (draft(rates) if callable(draft) else [draft])]
        self.gradient.update([scored, *proposed], int(seeds[1]), meter, extra_losses=losses)

    def sample_groups(self, tasks: Sequence[Task], seed: int | Sequence[int], meter: Meter) -> Rollout:
        """Sample each task's group, and its exploring episodes if the settings ask for them."""
        with meter.clock("generate"):
            if self.settings.explore:
                return sample_with_detours(self.gradient, tasks, seed)
            return self.gradient.answers(tasks, self.settings.samples, seed)

    def score_rollout(
        self, tasks: Sequence[Task], rollout: Rollout, global_step: int, meter: Meter
    ) -> tuple[Scored, torch.Tensor]:
        """Return the groups with their advantages, and their scores [N, G]. Record the metrics."""
        policy = self.gradient.digest()
        base = self.gradient.policy.base
        settings = self.settings
        limit = settings.max_new_tokens
        end_ids = (base.tokenizer.eos_token_id, *base.end_ids)
        with meter.clock("score"):
            rewards_NG, scores_NG = score_groups(
                tasks, rollout.texts, rollout.list_completion_ids(), global_step
            )
            release_episodes(rollout.episodes)
            sampled_NG = rewards_NG[
                :, : settings.samples
            ]  # the reported reward is that of the model's own calls
            for metric in measure_episodes(rollout.episodes) if rollout.episodes else ():
                meter.add(*metric)
            if settings.explore:
                rows_NG = select_groups(rewards_NG, settings.samples)
                rollout = rollout.select(rows_NG.flatten().tolist())
                rewards_NG = rewards_NG.take(rows_NG)
                scores_NG = scores_NG.take(rows_NG)
                meter.add("sampled/explored", float((rewards_NG != sampled_NG).sum()), len(tasks))
            truncated_NG = torch.tensor(rollout.find_unfinished(limit, end_ids)).view_as(rewards_NG)
            penalized_NG = rewards_NG - settings.truncation_penalty * truncated_NG
            advantages_NG = advantages(tasks, penalized_NG, settings.scale_rewards, self.baseline)
            if settings.objective == "likelihood":
                advantages_NG = advantages_NG * compute_likelihood_weights(rewards_NG)
        meter.sampled(
            [task.skill for task in tasks], sampled_NG, advantages_NG, int(rollout.sampled_mask.sum())
        )
        meter.measure_lengths(tasks, rollout.list_completion_ids(), limit, end_ids)
        meter.attempted(tasks, rollout.texts, scores_NG, policy)
        return Scored(
            rollout, policy, advantages_NG.reshape(-1), settings.samples, anchor=self.anchor
        ), scores_NG

    def _attempt_targets(
        self, tasks: list[Task], targets: list[Task], seed: int, global_step: int, meter: Meter
    ) -> tuple[Rollout, list[Task]]:
        """Sample the groups of `tasks` and one answer per target in one batch. Return the groups, and the failures."""
        grouped = [task for task in tasks for _ in range(self.settings.samples)]
        with meter.clock("generate"):
            rollout = self.gradient.answers([*grouped, *targets], 1, seed)
        with meter.clock("score"):
            attempts = rollout.select(range(len(grouped), len(rollout.texts)))
            _, scores_N1 = score_groups(targets, attempts.texts, attempts.list_completion_ids(), global_step)
        unsolved = _list_unsolved(targets, scores_N1)
        meter.add("supervised/unsolved", len(unsolved), len(targets))
        return rollout.select(range(len(grouped))), unsolved


def _list_unsolved(tasks: Sequence[Task], scores_NG: torch.Tensor) -> list[Task]:
    """Return the tasks that have an answer to teach, and no sample with the full score."""
    return [task for task, scores in zip(tasks, scores_NG, strict=True) if task.answer and scores.max() < 1]


def advantages(
    tasks: Sequence[Task], rewards_NG: torch.Tensor, scale: str, baseline: Baseline | None
) -> torch.Tensor:
    """Return group-relative advantages [N, G], mixed with the network's baseline for the skills that have one."""
    if baseline is None:
        return group_advantages(rewards_NG, scale)
    values_N = torch.tensor([baseline.values.get(task.skill, math.nan) for task in tasks])
    return mixed_advantages(rewards_NG, values_N, baseline.weight, scale)
