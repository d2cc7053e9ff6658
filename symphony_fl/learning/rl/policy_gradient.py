"""The step that GRPO takes once advantages are known: sample, and one clipped policy-gradient update of the adapter.

Who decides what a completion is worth (`grpo.py`: its reward relative to its group; `selfplay.py`: proposals too) calls
`sample`, scores the texts, and hands rollouts with advantages to `update`. Several rollouts can share one optimizer
step, each with a weight: Adam would undo a weight that had a step of its own. What learns from feedback
(`learning/feedback/`) hands its own losses to `step`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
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
from symphony_fl.learning.rl.grpo_loss import grpo_loss, k3
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.sampling import Rollout, generate
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skipped import NotFinite, TooLong
from symphony_fl.learning.step_hook import run_step_hook

_Figure = tuple[str, float, int]  # of `Meter.add`


class PolicyMismatch(RuntimeError):
    """The adapter that is trained is not the one that generated."""


class PolicyGradient:
    """Samples from the adapter that is in ``policy`` and trains it, in place; the optimizer's state lasts."""

    def __init__(self, policy: Policy, settings: GRPOSettings) -> None:
        self.policy = policy
        self.settings = settings
        self.optimizer = AdamW(
            policy.parameters(),
            rate=settings.learning_rate,
            betas=settings.betas,
            weight_decay=settings.weight_decay,
        )

    def state(self) -> dict[str, np.ndarray]:
        """The optimizer's state: ``exp_avg``, ``exp_avg_sq`` float32 [size] in layout order, ``step`` float32 []."""
        return optimizer_arrays(self.optimizer, self.policy.parameters())

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Take back what `state` gave.

        Raises
        ------
        ValueError
            An array is missing or does not fit the adapter.
        """
        load_optimizer_arrays(self.optimizer, self.policy.parameters(), state)

    def digest(self) -> bytes:
        """Of the adapter that is in the model now, 16 bytes."""
        return digest(self.policy.get())

    def answers(self, tasks: Sequence[Task], samples: int, seed: int) -> Rollout:
        """``samples`` answers to every task, put as the settings say."""
        prompts = [self.settings.form.prompt(self.policy.base, task) for task in tasks]
        return self.sample(prompts, samples, seed)

    def sample(
        self, prompts: Sequence[Prompt | str], samples: int, seed: int, max_new_tokens: int | None = None
    ) -> Rollout:
        """``samples`` completions of every prompt, rows grouped by prompt."""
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
        """The tasks that fit the model's context; the others are counted."""
        settings = self.settings
        found = readable_tasks(tasks, self.policy.base, settings.form, settings.max_new_tokens)
        if len(found) < len(tasks):
            meter.skips[TooLong.name] += len(tasks) - len(found)
        return found

    def imitate(self, pairs: Sequence[tuple[Prompt | str, str]], end_ids: Sequence[int] = ()) -> float:
        """One supervised step on (prompt, completion); the mean loss per token.

        Cross-entropy on the completions' tokens and what ends them, through the same forward pass as `update`: a stop
        string of the prompt where the model can write one, else `end_ids`, by default the end of sequence.

        Raises
        ------
        NotFinite
            The gradient; the adapter is as it was.
        """
        rows = encoded(self.policy.base.tokenizer, pairs, self.policy.parameters()[0].device, end_ids=end_ids)
        total = 0.0

        def compute_losses() -> Iterator[torch.Tensor]:
            nonlocal total
            for part in rows.split(self.policy.forward(train=True), "train"):
                loss = -part.logprobs(self.policy.forward(train=True)).sum() / rows.completion_mask.sum()
                total += float(loss.detach())
                yield loss

        self.step(compute_losses(), Meter())
        return total

    def step(self, losses: Iterable[torch.Tensor], meter: Meter) -> None:
        """One optimizer step on the sum of these losses, of whatever algorithm.

        Each is differentiated as it comes: where they are computed one by one, one graph is held at a time.

        Raises
        ------
        NotFinite
            A loss or the gradient. The step is not made: one infinite entry would end the adapter and the optimizer's
            moments.
        """
        with meter.clock("backward"):
            self.optimizer.zero_grad()
            for loss in losses:
                if not loss.isfinite():
                    raise NotFinite(f"the loss is {float(loss.detach())}")
                loss.backward()  # type: ignore[no-untyped-call]
        with meter.clock("optimizer"):
            norm = float(
                torch.nn.utils.clip_grad_norm_(self.policy.parameters(), self.settings.max_grad_norm)
            )
            if not math.isfinite(norm):
                raise NotFinite(f"the gradient's norm is {norm}")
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
        """One optimizer step per inner epoch over all rollouts, in micro-batches that fit the memory budget.

        Nothing happens where no row has a gradient, nor where one is not finite, which is counted. `earlier` are
        digests of older adapters that may have sampled. `extra_losses` gives further losses of each step.

        Raises
        ------
        PolicyMismatch
            Another adapter sampled than the one in the model now, or one of `earlier`.
        """
        ours = self.digest()
        for one in scored:
            if one.policy != ours and one.policy not in earlier:
                raise PolicyMismatch(
                    f"the rollouts were sampled with adapter {one.policy.hex()}, "
                    f"but the adapter being trained is {ours.hex()}"
                )
        batches = [(self._batch(one), one.weight) for one in scored]
        if extra_losses is None and not any(len(batch.advantages) for batch, _ in batches):
            return
        with (
            _own_chance(seed, self.policy.parameters()[0].device),  # dropout of the adapter, if it has any
            meter.skipping(),
        ):
            for epoch in range(self.settings.inner_epochs):
                figures: list[_Figure] = [("loss", 0.0, 1)]
                losses = (
                    self._loss(part, weight, figures)
                    for batch, weight in batches
                    for part in batch.parts(self.settings.rows_per_pass, self.policy.forward(train=True))
                )
                self.step(chain(losses, extra_losses() if extra_losses else ()), meter)
                if epoch == 0:
                    for name, total, count in figures:
                        meter.add(name, total, count)

    def _batch(self, scored: Scored) -> Batch:
        """The rows that have a gradient: groups stay together, the longest first, so parts carry little padding."""
        rollout, mask = scored.rollout, scored.rollout.completion_mask
        advantages_B = scored.advantages.to(mask.device)
        anchor = scored.anchor or (Anchor(self.settings.kl) if self.settings.kl > 0 else None)
        rows = ((advantages_B != 0) | (anchor is not None)).nonzero().squeeze(1)
        length_NG = (rollout.prompt_mask.sum(dim=1) + mask.sum(dim=1)).view(-1, scored.samples)
        of_group_B = length_NG.amax(dim=1).repeat_interleave(scored.samples)
        rows = rows[of_group_B[rows].argsort(descending=True, stable=True)]
        return Batch(
            rollout.prompt_ids[rows],
            rollout.prompt_mask[rows],
            rollout.completion_ids[rows],
            mask[rows],
            rollout.logprobs[rows],
            advantages_B[rows],
            all_rows=len(mask),
            all_tokens=int(mask.sum()),
            anchor=anchor,
        )

    def _loss(self, part: Batch, weight: float, figures: list[_Figure]) -> torch.Tensor:
        """The share that this part has in the loss of the whole batch; rows left out count in its denominator.

        ``figures`` gets what the meter is to add.
        """
        reference = None if part.anchor is None else self._reference(part, part.anchor)
        logprobs = self._logprobs(part)
        tokens = int(part.completion_mask.sum())
        by_tokens = self.settings.normalization == "token"
        share = tokens / part.all_tokens if by_tokens else len(part.advantages) / part.all_rows
        loss = (
            weight
            * share
            * grpo_loss(
                logprobs,
                part.old_logprobs,
                part.advantages,
                part.completion_mask,
                clip_low=self.settings.clip_low,
                clip_high=self.settings.clip_high,
                kl=0.0 if part.anchor is None else part.anchor.weight,
                ref_logprobs=reference,
                normalization=self.settings.normalization,
                max_tokens=self.settings.max_new_tokens,
                ratio=self.settings.ratio,
                ratio_cap=self.settings.ratio_cap,
            )
        )
        mask = part.completion_mask
        apart = (logprobs.detach() - part.old_logprobs) * mask
        figures += [
            ("loss", float(loss.detach()), 0),
            ("mismatch", float(apart.abs().sum()), tokens),
            ("clip_fraction", float(self._limited(apart).sum()), tokens),
        ]
        if reference is not None:
            figures.append(("kl", float((k3(logprobs.detach(), reference) * mask).sum()), tokens))
        return loss

    def _reference(self, part: Batch, anchor: Anchor) -> torch.Tensor:
        """Log-probabilities of the policy to which this one is held, [B, T], without gradient."""
        policy = self.policy
        other = policy.without_adapter() if anchor.adapter is None else policy.holding(anchor.adapter)
        with torch.no_grad(), other:
            return self._logprobs(part)

    def _limited(self, log_ratios: torch.Tensor) -> torch.Tensor:
        """Where the ratio lies beyond what the settings let it weigh: bool [B, T]."""
        if self.settings.ratio == "truncated":
            return log_ratios > math.log(self.settings.ratio_cap)
        low, high = 1 - self.settings.clip_low, 1 + self.settings.clip_high
        return (log_ratios.exp() < low) | (log_ratios.exp() > high)

    def _logprobs(self, part: Batch) -> torch.Tensor:
        return completion_logprobs(
            self.policy.forward(train=True),
            part.prompt_ids,
            part.prompt_mask,
            part.completion_ids,
            part.completion_mask,
            temperature=self.settings.temperature,
        )


@contextmanager
def _own_chance(seed: int, device: torch.device) -> Iterator[None]:
    """torch's global generators hold a state of our own inside, and theirs again afterwards."""
    with torch.random.fork_rng(devices=[device] if device.type == "cuda" else []):
        torch.manual_seed(seed)
        yield
