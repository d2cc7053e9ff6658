"""Supervised targets beside the policy gradient (eq. 7).

GRPO reinforces only sampled completions, so it never learns an answer that the model never writes. Cross-entropy on
the rows' own answers does, in the same optimizer step.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice

import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import format_target
from symphony_fl.learning.prompts.task_form import find_reply_end
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import TextRows, encoded
from symphony_fl.learning.rl.demonstrations import compute_episode_losses, list_targets
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.label_skew import Offsets, compute_offsets
from symphony_fl.learning.rl.micro_batches import split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import score_tokens
from symphony_fl.learning.rl.token_scores import gather_logprobs
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.task_sampler import Sampler


@dataclass(frozen=True)
class Supervision:
    """The supervised part of a step: `rows` tasks of `sampler`, and the `weight` of their loss.

    With `only_unsolved`, a model keeps its own way of solving a task, because only its failures are taught.
    """

    sampler: Sampler
    rows: int
    weight: float
    adjust_logits: bool = False
    only_unsolved: bool = False

    def _compute_offsets(self, tokenizer: Tokenizer, name: str, prompt: Prompt) -> Offsets:
        """Return the logit offsets (`label_skew.py`) for the named skill's labels; empty without logit adjustment."""
        skill = get_skill(name)
        if not self.adjust_logits or not isinstance(skill, PromptAnswer):
            return {}
        pairs = [(prompt, format_target(tokenizer, prompt, label)) for label in skill.labels]
        rows = encoded(tokenizer, pairs, torch.device("cpu"))
        tokens = [
            ids[mask.bool()].tolist()
            for ids, mask in zip(rows.completion_ids, rows.completion_mask, strict=True)
        ]
        return compute_offsets(tokens, skill.count_levels(), skill.pooled_counts)

    def compute_losses(
        self, gradient: PolicyGradient, tasks: Sequence[Task], meter: Meter
    ) -> Iterator[torch.Tensor]:
        """Yield losses that sum to the weighted mean cross-entropy per answer token."""
        base = gradient.policy.base
        settings = gradient.settings
        prompts = [settings.form.prompt(base, task) for task in tasks]
        if prompts[0].scenario:
            yield from self._teach_episodes(gradient, tasks, prompts, meter)
            return
        rows = encode_targets(base, settings, tasks, prompts)
        by_skill = {task.skill: prompt for task, prompt in zip(tasks, prompts, strict=True)}
        offsets = {
            name: self._compute_offsets(base.tokenizer, name, prompt) for name, prompt in by_skill.items()
        }
        total = int(rows.completion_mask.sum())
        for selected in split_rows(gradient.policy.forward(train=True), rows.tokens, "train"):
            part = rows[selected]
            score = partial(
                _score_targets, part.completion_ids, [offsets[task.skill] for task in tasks[selected]]
            )
            logprobs = score_tokens(
                gradient.policy.forward(train=True), part.tokens, score, packs_short=not settings.prompts
            )
            loss = -(logprobs * part.completion_mask).sum()
            meter.add("supervised/loss", float(loss.detach()), int(part.completion_mask.sum()))
            yield self.weight * loss / total

    @torch.no_grad()
    def measure(self, gradient: PolicyGradient, tasks: Sequence[Task]) -> float:
        """Return the unweighted loss per answer token."""
        return sum(map(float, self.compute_losses(gradient, tasks, Meter()))) / self.weight

    def _teach_episodes(
        self, gradient: PolicyGradient, tasks: Sequence[Task], prompts: Sequence[Prompt], meter: Meter
    ) -> Iterator[torch.Tensor]:
        """Yield the losses of the prompts' demonstrations."""
        targets = [list_targets(gradient, prompt) for prompt in prompts]
        if not (batch := list(chain(*targets))):
            return
        mean = 0.0
        chances: list[float] = []
        for loss in compute_episode_losses(gradient, batch, chances):
            mean += float(loss.detach())
            yield self.weight * loss
        meter.add("supervised/loss", mean)
        rest = iter(chances)
        meter.taught += [
            (task, math.prod(islice(rest, len(own)))) for task, own in zip(tasks, targets, strict=True) if own
        ]


def measure_loss(policy: Policy, settings: GRPOSettings, tasks: Sequence[Task]) -> tuple[float, int]:
    """Return the summed cross-entropy of the tasks' answers, and their number of tokens."""
    prompts = [settings.form.prompt(policy.base, task) for task in tasks]
    rows = encode_targets(policy.base, settings, tasks, prompts)
    forward = policy.forward(train=False)
    with torch.no_grad():
        loss = -sum(float(part.logprobs(forward).sum()) for part in rows.split(forward, "score"))
    return loss, int(rows.completion_mask.sum())


def encode_targets(
    base: Base, settings: GRPOSettings, tasks: Sequence[Task], prompts: Sequence[Prompt]
) -> TextRows:
    """Tokenize the prompts with their tasks' gold answers, masking answer tokens beyond `max_new_tokens`."""
    pairs = [
        (prompt, format_target(base.tokenizer, prompt, task.answer))
        for prompt, task in zip(prompts, tasks, strict=True)
    ]
    rows = encoded(base.tokenizer, pairs, base.device, end_ids=find_reply_end(base, settings.form))
    rows.completion_mask[:, settings.max_new_tokens :] = 0
    return rows


def _score_targets(
    ids: torch.Tensor, offsets: Sequence[Offsets], logits: torch.Tensor, indices: torch.Tensor
) -> torch.Tensor:
    """Return the log-probabilities of targets [B, T] at flat ``indices``, after each row's logit adjustment."""
    if any(offsets):
        shift = torch.zeros_like(logits)
        targets = ids.tolist()
        for position, index in enumerate(indices.tolist()):
            row, column = divmod(index, ids.shape[1])
            for token, offset in offsets[row].get(tuple(targets[row][:column]), {}).items():
                shift[position, token] = offset
        logits = logits + shift
    return gather_logprobs(logits, ids.flatten()[indices])
