"""Proximal policy optimization on rewards of a learned model, with a small value head.

Schulman et al., "Proximal Policy Optimization Algorithms", arXiv 1707.06347, eq. 7: min(r A, clip(r, 1 - e, 1 + e) A)
per token. Advantages by generalized advantage estimation, arXiv 1506.02438, eq. 16, without discount; the reward comes
with the last token, as in Ouyang et al., arXiv 2203.02155.

Departure: the value function is one linear layer on the states of the adapter that sampled, learnt anew in each round.
Its error changes the layer and not the adapter.

Shapes: B rows, T completion tokens, H hidden size.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import torch

from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.rl.adamw import AdamW

_VALUE_RATE = 0.01  # the value head's learning rate
_VALUE_STEPS = 8  # its steps per batch


def generalized_advantages(
    rewards: torch.Tensor, values: torch.Tensor, mask: torch.Tensor, *, decay: float
) -> torch.Tensor:
    """Compute undiscounted GAE advantages [B, T] from sequence rewards [B] and the values before each token [B, T].

    ``decay`` is GAE's lambda. Masked positions are 0.
    """
    values = values * mask
    next_values = torch.cat([values[:, 1:], torch.zeros_like(values[:, :1])], dim=1)
    last = mask.cumsum(dim=1) == mask.sum(dim=1, keepdim=True)
    td_errors = rewards.unsqueeze(1) * last + next_values - values  # temporal-difference errors
    advantages = torch.zeros_like(td_errors)
    running = torch.zeros_like(rewards)
    for position in reversed(range(td_errors.shape[1])):
        running = (td_errors[:, position] + decay * running) * mask[:, position]
        advantages[:, position] = running
    return advantages


def ppo_loss(
    logprobs: torch.Tensor, old: torch.Tensor, advantages: torch.Tensor, mask: torch.Tensor, *, clip: float
) -> torch.Tensor:
    """Compute the clipped PPO loss, averaged over tokens. All tensors are [B, T]."""
    ratios = ((logprobs - old) * mask).exp()
    terms = torch.minimum(ratios * advantages, ratios.clamp(1 - clip, 1 + clip) * advantages)
    return -(terms * mask).sum() / mask.sum()


@dataclass(frozen=True)
class PPO:
    """PPO with ``samples`` fresh answers per prompt and ``epochs`` optimizer steps per batch."""

    samples: int
    epochs: int
    decay: float
    clip: float

    def learn(self, student: Student, judge: RewardModel, prompts: Sequence[str]) -> None:
        """Train for one round on fresh answers to these prompts, scored by ``judge``."""
        head: ValueHead | None = None
        for step, batch in enumerate(student.batches(len(prompts), -(-student.steps // self.epochs))):
            rows, sampled = student.sample([prompts[index] for index in batch], self.samples, step)
            rewards = judge.rewards(rows)
            mask = rows.completion_mask
            student.meter.add("reward", float(rewards.mean()))
            with torch.no_grad():
                states = rows.states(student.policy.forward(train=False))[:, :-1]
            head = head or ValueHead(states)
            values = head.values(states)
            advantages = generalized_advantages(rewards, values, mask, decay=self.decay)
            head.fit(states, advantages + values, mask)
            valid_advantages = advantages[mask.bool()]
            advantages = (advantages - valid_advantages.mean()) / (valid_advantages.std() + 1e-4)
            for _ in range(self.epochs):
                logprobs = rows.logprobs(student.policy.forward(train=True))
                student.step(ppo_loss(logprobs, sampled.logprobs, advantages, mask, clip=self.clip))


class ValueHead:
    """A linear value function that predicts the final reward from hidden states [B, T, H]."""

    def __init__(self, states: torch.Tensor) -> None:
        self._layer = torch.nn.Parameter(states.new_zeros(states.shape[2] + 1))
        self._optimizer = AdamW([self._layer], rate=_VALUE_RATE, betas=(0.9, 0.95), weight_decay=0.0)

    def values(self, states: torch.Tensor) -> torch.Tensor:
        """Predict values [B, T] without gradient."""
        with torch.no_grad():
            return self._predict_values(states)

    def fit(self, states: torch.Tensor, targets: torch.Tensor, mask: torch.Tensor) -> None:
        """Regress the values on ``targets`` [B, T]."""
        for _ in range(_VALUE_STEPS):
            self._optimizer.zero_grad()
            errors = (self._predict_values(states) - targets).square() * mask
            (errors.sum() / mask.sum()).backward()  # type: ignore[no-untyped-call]
            self._optimizer.step()

    def _predict_values(self, states: torch.Tensor) -> torch.Tensor:
        """Return the predicted final reward at each token, [B, T], from hidden states [B, T, H]."""
        return states @ self._layer[:-1] + self._layer[-1]
