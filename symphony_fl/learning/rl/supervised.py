"""Supervised targets beside the policy gradient (eq. 7).

GRPO reinforces only sampled completions, so it never learns an answer that the model never writes. Cross-entropy on
the rows' own answers does, in the same optimizer step.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import torch

from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import ending
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import Sampler

TOKENS_PER_PASS = 1600  # bounds the activations that are held at a time


@dataclass(frozen=True)
class Supervision:
    """The supervised part of a step: `rows` tasks of `sampler`, and the `weight` of their loss."""

    sampler: Sampler
    rows: int
    weight: float

    def compute_losses(
        self, gradient: PolicyGradient, tasks: Sequence[Task], meter: Meter
    ) -> Iterator[torch.Tensor]:
        """Yield losses that sum to the weighted mean cross-entropy per answer token."""
        base, settings = gradient.policy.base, gradient.settings
        prompts = [settings.form.prompt(base, task) for task in tasks]
        pairs = [
            (prompt, format_target(base.tokenizer, prompt, task.answer))
            for prompt, task in zip(prompts, tasks, strict=True)
        ]
        rows = encoded(base.tokenizer, pairs, base.device)
        rows.completion_mask[:, settings.max_new_tokens :] = 0
        total = int(rows.completion_mask.sum())
        size = max(1, TOKENS_PER_PASS // (rows.prompt_ids.shape[1] + rows.completion_ids.shape[1]))
        for start in range(0, len(rows), size):
            part = rows[start : start + size]
            loss = -part.logprobs(gradient.policy.forward(train=True)).sum()
            meter.add("supervised/loss", float(loss.detach()), int(part.completion_mask.sum()))
            yield self.weight * loss / total


def format_target(tokenizer: Tokenizer, prompt: Prompt, answer: str) -> str:
    """Return an answer as a model would write it: after a space, where it continues a plain prompt's line."""
    continues_line = not prompt.whole and not prompt.text[-1:].isspace()
    return (ending(tokenizer, [" "]) if continues_line else "") + answer.strip()
