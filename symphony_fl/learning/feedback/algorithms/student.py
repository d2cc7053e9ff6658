"""The training interface shared by the feedback algorithms: batches, log-probabilities and optimizer steps."""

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

# These separate the random streams of a round.
_BATCHES = 0x42
_SAMPLES = 0x53


@dataclass(frozen=True)
class Student:
    """The training context of one algorithm for one round.

    Attributes
    ----------
    gradient : holds the policy and the optimizer.
    reference : the reference policy's adapter, float32 [P].
    steps, batch : optimizer steps per round, and records per step.
    seed : the round's random seed.
    rehearsal : an optional KL penalty added to every step.
    held : stored records of the algorithm's kinds, including those that the model cannot read; 0 if unused.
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
        """Yield each step's indices into ``count`` records, reshuffling after every epoch."""
        rng = np.random.default_rng([self.seed, _BATCHES])
        order: list[int] = []
        for _ in range(self.steps if steps is None else steps):
            while len(order) < min(self.batch, count):
                order += rng.permutation(count).tolist()
            yield torch.tensor(order[: self.batch])
            order = order[self.batch :]

    def logprobs(self, rows: TextRows) -> torch.Tensor:
        """Compute sequence log-probabilities with gradient, float32 [B]."""
        return rows.logprobs(self.policy.forward(train=True)).sum(dim=1)

    def logprobs_by(self, adapter: np.ndarray, rows: TextRows) -> torch.Tensor:
        """Compute sequence log-probabilities under another adapter, without gradient, float32 [B]."""
        with torch.no_grad(), self.policy.holding(adapter):
            forward = self.policy.forward(train=False)
            return torch.cat([part.logprobs(forward).sum(dim=1) for part in rows.split(forward, "score")])

    def sample(self, prompts: Sequence[str], samples: int, step: int) -> tuple[TextRows, Rollout]:
        """Sample ``samples`` completions per prompt, grouped by prompt; return them as training rows and as a rollout.

        ``step`` only varies the random seed.
        """
        seed = int(np.random.SeedSequence([self.seed, _SAMPLES, step]).generate_state(1)[0])
        with self.meter.clock("generate"):
            rollout = self.gradient.sample([self._render_prompt(prompt) for prompt in prompts], samples, seed)
        rows = TextRows(
            rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask
        )
        return rows, rollout

    def step(self, loss: torch.Tensor) -> None:
        """Take an optimizer step on the loss plus the rehearsal's KL term. A non-finite step is skipped and counted."""
        with self.meter.skipping():
            self.gradient.step(self._iter_losses(loss), self.meter)
            self.meter.add("loss", float(loss.detach()))

    def descend(self, gradients: Sequence[torch.Tensor]) -> None:
        """Take an optimizer step like `step`, from precomputed gradients, one tensor per parameter."""
        parts = zip(self.policy.parameters(), gradients, strict=True)
        linear = torch.stack([(parameter * gradient).sum() for parameter, gradient in parts]).sum()
        with self.meter.skipping():
            self.gradient.step(self._iter_losses(linear), self.meter)

    def _render_prompt(self, prompt: str) -> Prompt:
        """Render a record's stored prompt as model input, in the task form of the training settings."""
        return render_prompt(self.policy.base, self.gradient.settings.form, prompt)

    def _iter_losses(self, loss: torch.Tensor) -> Iterator[torch.Tensor]:
        """Yield the loss and then, computed lazily, the rehearsal's KL penalty if there is one."""
        yield loss
        if self.rehearsal is not None:
            yield self.rehearsal.loss(self.policy, self.reference, self.meter)
