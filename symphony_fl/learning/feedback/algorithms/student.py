"""The adapter in training as algorithms for feedback see it: log-probabilities of texts, and steps."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
import torch

from symphony_fl.learning.feedback.algorithms.rehearsal import Rehearsal
from symphony_fl.learning.feedback.rendering import encode_replies, render_prompt
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import Rollout

_BATCHES, _SAMPLES = 0x42, 0x53  # separate the random streams of a round


@dataclass(frozen=True)
class Student:
    """An adapter for one round of one algorithm.

    Attributes
    ----------
    gradient : holds the policy and the optimizer.
    reference : the adapter that is the reference policy, float32 [P].
    steps, batch : optimizer steps of the round, records in each.
    seed : of the round.
    rehearsal : part of every step, if any.
    held : records that the agent has of the kind, also those that the model cannot read; 0 where it does not matter.
    """

    gradient: PolicyGradient
    reference: np.ndarray
    steps: int
    batch: int
    seed: int
    meter: Meter
    rehearsal: Rehearsal | None = None
    held: int = 0

    @property
    def policy(self) -> Policy:
        return self.gradient.policy

    def encoded(self, texts: Sequence[tuple[str, str]]) -> TextRows:
        """Tokenize (prompt, completion) texts with the run's prompt rendering."""
        return encode_replies(self.policy.base, self.gradient.settings.form, texts)

    def batches(self, count: int, steps: int | None = None) -> Iterator[torch.Tensor]:
        """For each step the places of its records among ``count``: all come once before any comes again."""
        rng = np.random.default_rng([self.seed, _BATCHES])
        order: list[int] = []
        for _ in range(self.steps if steps is None else steps):
            while len(order) < min(self.batch, count):
                order += rng.permutation(count).tolist()
            yield torch.tensor(order[: self.batch])
            order = order[self.batch :]

    def logprobs(self, rows: TextRows) -> torch.Tensor:
        """Of whole completions, float32 [B], with gradient."""
        return rows.logprobs(self.policy.forward(train=True)).sum(dim=1)

    def logprobs_by(self, adapter: np.ndarray, rows: TextRows) -> torch.Tensor:
        """The same by the policy with another adapter, without gradient."""
        with torch.no_grad(), self.policy.holding(adapter):
            forward = self.policy.forward(train=False)
            return torch.cat([part.logprobs(forward).sum(dim=1) for part in rows.split(forward, "score")])

    def sample(self, prompts: Sequence[str], samples: int, step: int) -> tuple[TextRows, Rollout]:
        """Completions by the adapter as it is now, grouped by prompt: as rows to learn from, and as sampled."""
        seed = int(np.random.SeedSequence([self.seed, _SAMPLES, step]).generate_state(1)[0])
        with self.meter.clock("generate"):
            found = self.gradient.sample([self._asked(prompt) for prompt in prompts], samples, seed)
        rows = TextRows(found.prompt_ids, found.prompt_mask, found.completion_ids, found.completion_mask)
        return rows, found

    def step(self, loss: torch.Tensor) -> None:
        """One optimizer step on this loss and on the rehearsal's; none, and counted, where one is not finite."""
        with self.meter.skipping():
            self.gradient.step(self._losses(loss), self.meter)
            self.meter.add("loss", float(loss.detach()))

    def descend(self, gradients: Sequence[torch.Tensor]) -> None:
        """The same along a gradient that is known, one part for each of the policy's parameters."""
        parts = zip(self.policy.parameters(), gradients, strict=True)
        linear = torch.stack([(parameter * gradient).sum() for parameter, gradient in parts]).sum()
        with self.meter.skipping():
            self.gradient.step(self._losses(linear), self.meter)

    def _asked(self, prompt: str) -> Prompt:
        return render_prompt(self.policy.base, self.gradient.settings.form, prompt)

    def _losses(self, loss: torch.Tensor) -> Iterator[torch.Tensor]:
        yield loss
        if self.rehearsal is not None:
            yield self.rehearsal.loss(self.policy, self.reference, self.meter)
