"""The part of GRPO that learners share: sampling, and one clipped policy-gradient update of the adapter.

A learner (`grpo.py`, `selfplay.py`) calls `sample`, scores the texts, and passes rollouts with advantages to
`update`. Several weighted rollouts can share one optimizer step; with a step each, Adam would normalize the
weights away. The feedback learners (`learning/feedback/`) pass their own losses to `step`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import chain

import numpy as np
import torch

from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.context import readable_tasks
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.adamw import AdamW, load_optimizer_arrays, optimizer_arrays
from symphony_fl.learning.rl.batches import Anchor, Batch, Scored, encoded
from symphony_fl.learning.rl.core_steps import CoreSteps
from symphony_fl.learning.rl.grpo_loss import grpo_loss, k3
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.micro_batches import Tokens, measure_common_start
from symphony_fl.learning.rl.sampling import Rollout, generate
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.rl.whitened import Whitened
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skipped import PromptTooLong, StepNotFinite
from symphony_fl.learning.step_hook import run_step_hook

_Metric = tuple[str, float, int]  # arguments of `Meter.add`


class PolicyMismatch(RuntimeError):
    """The rollouts were sampled with another adapter than the one being trained."""


class PolicyGradient:
    """Samples from the adapter of ``policy`` and trains it in place, keeping the optimizer's state across steps."""

    def __init__(self, policy: Policy, settings: GRPOSettings, *, whiten: bool = False) -> None:
        self.policy = policy
        self.settings = settings
        build: Callable[..., AdamW] = partial(CoreSteps if whiten else AdamW, policy.parameters())
        if whiten and policy.kind == "lora":
            build = partial(Whitened, policy, one_component=settings.one_component)
        self.optimizer: AdamW = build(
            rate=settings.learning_rate,
            betas=settings.betas,
            weight_decay=settings.weight_decay,
        )

    def start_round(self) -> None:
        """Tell the optimizer that a round begins."""
        if isinstance(self.optimizer, Whitened):
            self.optimizer.start_round()

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's ``exp_avg`` and ``exp_avg_sq``, float32 [size] in layout order, and ``step``."""
        arrays = optimizer_arrays(self.optimizer, self.policy.parameters())
        if isinstance(self.optimizer, Whitened):
            arrays["axes"] = self.optimizer.dump_axes()
        return arrays

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`.

        Raises
        ------
        ValueError
            An array is missing or does not fit the adapter.
        """
        load_optimizer_arrays(self.optimizer, self.policy.parameters(), state)
        if isinstance(self.optimizer, Whitened):
            self.optimizer.load_axes(state.get("axes", np.zeros(0)))

    def digest(self) -> bytes:
        """Return the 16-byte digest of the current adapter."""
        return digest(self.policy.get())

    def answers(self, tasks: Sequence[Task], samples: int, seed: int | Sequence[int]) -> Rollout:
        """Sample ``samples`` answers to every task, using the settings' prompt format."""
        prompts = [self.settings.form.prompt(self.policy.base, task) for task in tasks]
        return self.sample(prompts, samples, seed)

    def sample(
        self,
        prompts: Sequence[Prompt | str],
        samples: int,
        seed: int | Sequence[int],
        max_new_tokens: int | None = None,
    ) -> Rollout:
        """Sample ``samples`` completions of every prompt, with rows grouped by prompt."""
        run_step_hook()  # also reached by rollout workers and by steps without a gradient
        return generate(
            self.policy.forward(train=False),
            self.policy.base.tokenizer,
            [prompt for prompt in prompts for _ in range(samples)],
            max_new_tokens=max_new_tokens or self.settings.max_new_tokens,
            temperature=self.settings.temperature,
            seed=seed,
            end_ids=self.policy.base.end_ids,
        )

    def readable(self, tasks: Sequence[Task], meter: Meter) -> list[Task]:
        """Return the tasks that fit the model's context, and count the others as skipped."""
        settings = self.settings
        fitting = readable_tasks(tasks, self.policy.base, settings.form, settings.max_new_tokens)
        if len(fitting) < len(tasks):
            meter.skips[PromptTooLong.name] += len(tasks) - len(fitting)
        return fitting

    def imitate(self, pairs: Sequence[tuple[Prompt | str, str]], end_ids: Sequence[int] = ()) -> float:
        """Take one supervised step on (prompt, completion) pairs and return the mean loss per token.

        The loss is the cross-entropy of each completion and its terminator, through the same forward pass as
        `update`. The terminator is a stop string of the prompt if the model can write one, and otherwise
        `end_ids`, by default the end of sequence.

        Raises
        ------
        StepNotFinite
            The gradient is not finite; the adapter is unchanged.
        """
        rows = encoded(self.policy.base.tokenizer, pairs, self.policy.parameters()[0].device, end_ids=end_ids)
        total = 0.0

        def compute_losses() -> Iterator[torch.Tensor]:
            """Yield each micro-batch's share of the mean loss per token, and add it to `total`."""
            nonlocal total
            for part in rows.split(self.policy.forward(train=True), "train"):
                loss = -part.logprobs(self.policy.forward(train=True)).sum() / rows.completion_mask.sum()
                total += float(loss.detach())
                yield loss

        self.step(compute_losses(), Meter())
        return total

    def step(self, losses: Iterable[torch.Tensor], meter: Meter) -> None:
        """Take one optimizer step on the sum of the losses, with gradient norm clipping, and then run the step hook.

        Each loss is differentiated immediately, so a generator of losses holds one graph at a time.

        Raises
        ------
        StepNotFinite
            A loss or the gradient is not finite. The step is skipped, because one infinite value would corrupt the
            adapter and the optimizer's moments.
        """
        with meter.clock("backward"), ExitStack() as hooks:
            if isinstance(self.optimizer, Whitened):
                hooks.enter_context(self.policy.observe(self.optimizer.observe))
            hooks.enter_context(self.policy.share_prefix())
            self.optimizer.zero_grad()
            for loss in losses:
                if not loss.isfinite():
                    raise StepNotFinite(f"the loss is {float(loss.detach())}")
                loss.backward()  # type: ignore[no-untyped-call]
        with meter.clock("optimizer"):
            norm = float(
                torch.nn.utils.clip_grad_norm_(self.policy.parameters(), self.settings.max_grad_norm)
            )
            if not math.isfinite(norm):
                raise StepNotFinite(f"the gradient's norm is {norm}")
            self.optimizer.step()
        meter.add("grad_norm", norm)
        run_step_hook()

    def update(
        self,
        scored: Sequence[Scored],
        seed: int,
        meter: Meter,
        earlier: Collection[bytes] = (),
        extra_losses: Callable[[], Iterable[torch.Tensor]] | None = None,
    ) -> None:
        """Take one optimizer step per inner epoch on the GRPO loss of all rollouts, within the memory budget.

        The step is skipped if no row has a gradient, or if a gradient is not finite, which is counted.
        `earlier` are digests of older adapters that may have sampled. `extra_losses` gives further losses of
        each step. `seed` seeds the adapter's dropout.

        Raises
        ------
        PolicyMismatch
            The sampling adapter is neither the current one nor in `earlier`.
        """
        current_digest = self.digest()
        for one in scored:
            if one.policy != current_digest and one.policy not in earlier:
                raise PolicyMismatch(
                    f"the rollouts were sampled with adapter {one.policy.hex()}, "
                    f"but the adapter being trained is {current_digest.hex()}"
                )
        batches = [(self._batch(one), one.weight) for one in scored]
        if extra_losses is None and not any(len(batch.advantages) for batch, _ in batches):
            return
        with (
            _seeded_rng(seed, self.policy.parameters()[0].device),  # dropout of the adapter, if it has any
            meter.skipping(),
        ):
            for epoch in range(self.settings.inner_epochs):
                metrics: list[_Metric] = [("loss", 0.0, 1)]
                losses = (
                    self._compute_loss(part, weight, metrics)
                    for batch, weight in batches
                    for part in batch.parts(self.settings.rows_per_pass, self.policy.forward(train=True))
                )
                self.step(chain(losses, extra_losses() if extra_losses else ()), meter)
                if epoch == 0:
                    for name, total, count in metrics:
                        meter.add(name, total, count)

    def compute_losses(self, scored: Scored) -> Iterator[torch.Tensor]:
        """Yield losses that sum to the GRPO loss of a rollout, without taking a step."""
        for part in self._batch(scored).parts(self.settings.rows_per_pass, self.policy.forward(train=True)):
            yield self._compute_loss(part, scored.weight, [])

    def _batch(self, scored: Scored) -> Batch:
        """Select the rows with a nonzero advantage, or all rows if a KL penalty applies.

        Groups stay together, longest first, to minimize padding.
        """
        rollout = scored.rollout
        mask = scored.rollout.completion_mask
        advantages_B = scored.advantages.to(mask.device)
        anchor = scored.anchor or (Anchor(self.settings.kl) if self.settings.kl > 0 else None)
        rows = ((advantages_B != 0) | (anchor is not None)).nonzero().squeeze(1)
        length_NG = (rollout.prompt_mask.sum(dim=1) + mask.sum(dim=1)).view(-1, scored.samples)
        group_length_B = length_NG.amax(dim=1).repeat_interleave(scored.samples)
        rows = rows[group_length_B[rows].argsort(descending=True, stable=True)]
        tokens = Tokens(rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, mask)
        return Batch(
            rollout.prompt_ids[rows],
            rollout.prompt_mask[rows],
            rollout.completion_ids[rows],
            mask[rows],
            rollout.logprobs[rows],
            advantages_B[rows],
            all_rows=len(mask),
            all_tokens=int(rollout.sampled_mask.sum()),
            anchor=anchor,
            turn_mask=rollout.sampled_mask[rows],
            common_start=measure_common_start(tokens),
        )

    def _compute_loss(self, part: Batch, weight: float, metrics: list[_Metric]) -> torch.Tensor:
        """Return a micro-batch's share of the whole batch's loss, whose denominator includes the dropped rows.

        The micro-batch's statistics are appended to ``metrics``.
        """
        reference = None if part.anchor is None else self._compute_reference_logprobs(part, part.anchor)
        logprobs = self._compute_logprobs(part)
        mask = part.sampled_mask
        tokens = int(mask.sum())
        by_tokens = self.settings.normalization == "token"
        share = tokens / part.all_tokens if by_tokens else len(part.advantages) / part.all_rows
        loss = (
            weight
            * share
            * grpo_loss(
                logprobs,
                part.old_logprobs,
                part.advantages,
                mask,
                clip_low=self.settings.clip_low,
                clip_high=self.settings.clip_high,
                kl=0.0 if part.anchor is None else part.anchor.weight,
                ref_logprobs=reference,
                normalization=self.settings.normalization,
                max_tokens=self.settings.max_new_tokens,
                ratio=self.settings.ratio,
                ratio_cap=self.settings.ratio_cap,
                kl_correction=self.settings.kl_correction,
            )
        )
        log_ratio = (logprobs.detach() - part.old_logprobs) * mask
        metrics += [
            ("loss", float(loss.detach()), 0),
            ("mismatch", float(log_ratio.abs().sum()), tokens),
            ("clip_fraction", float(self._find_clipped(log_ratio).sum()), tokens),
        ]
        if reference is not None:
            metrics.append(("kl", float((k3(logprobs.detach(), reference) * mask).sum()), tokens))
        return loss

    def _compute_reference_logprobs(self, part: Batch, anchor: Anchor) -> torch.Tensor:
        """Return the reference policy's log-probabilities for the KL term, [B, T], without gradient."""
        policy = self.policy
        other = policy.without_adapter() if anchor.adapter is None else policy.holding(anchor.adapter)
        with torch.no_grad(), other:
            return self._compute_logprobs(part)

    def _find_clipped(self, log_ratios: torch.Tensor) -> torch.Tensor:
        """Return the mask [B, T] of the tokens whose importance ratio is clipped or truncated."""
        if self.settings.ratio == "truncated":
            return log_ratios > math.log(self.settings.ratio_cap)
        low = 1 - self.settings.clip_low
        high = 1 + self.settings.clip_high
        return (log_ratios.exp() < low) | (log_ratios.exp() > high)

    def _compute_logprobs(self, part: Batch) -> torch.Tensor:
        """Return the completion tokens' log-probabilities [B, T] at the sampling temperature, in training mode."""
        return completion_logprobs(
            self.policy.forward(train=True, common_start=part.common_start),
            part.prompt_ids,
            part.prompt_mask,
            part.completion_ids,
            part.completion_mask,
            temperature=self.settings.temperature,
        )


@contextmanager
def _seeded_rng(seed: int, device: torch.device) -> Iterator[None]:
    """Seed torch's global generators within the block, and restore their states afterwards."""
    with torch.random.fork_rng(devices=[device] if device.type == "cuda" else []):
        torch.manual_seed(seed)
        yield
