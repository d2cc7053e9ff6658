"""Each unit's gradient of the cross-entropy of its answers.

The fixed start of the prompts, such as a system message and a list of labels, is read once and without gradient. A
separate gradient through it for every row would cost more than the rows themselves. That start comes from the recipe
alone, so no row influences the gradient of another.

Shapes: B rows, P prompt tokens, T completion tokens.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import accumulate, pairwise
from os.path import commonprefix
from typing import Any

import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.forward import BudgetedForward
from symphony_fl.learning.model.key_values import KeyValues
from symphony_fl.learning.model.memory_budget import plan_memory
from symphony_fl.learning.privacy.mechanism import Gradient, compute_record_gradients, count_records
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.micro_batches import needs_checkpointing
from symphony_fl.learning.rl.shared_prompts import MIN_SHARED_PREFIX
from symphony_fl.learning.rl.supervised import encode_targets
from symphony_fl.learning.rl.token_scores import gather_logprobs, score_states
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer


class TargetGradients:
    """The gradients of `parameters` at the policy's current adapter. `prefix` holds the tokens that are read once."""

    def __init__(
        self,
        policy: Policy,
        settings: GRPOSettings,
        parameters: Sequence[torch.nn.Parameter],
        skill: PromptAnswer,
    ) -> None:
        self._policy = policy
        self._settings = settings
        self._parameters = parameters
        probes = [settings.form.prompt(policy.base, skill.request(text)) for text in ("a", "1")]
        prefix = commonprefix(prompt_tokens(policy.base.tokenizer, [(one.text, one.whole) for one in probes]))
        with torch.no_grad():
            forward = policy.forward(train=True)
            is_shared = len(prefix) >= MIN_SHARED_PREFIX and getattr(forward, "allows_gaps", False)
            self.prefix = list(prefix) if is_shared else []
            with torch.enable_grad():  # type: ignore[no-untyped-call]
                self._cache = forward.new_cache()  # unlike one for decoding, it never changes in place
            if is_shared:
                ids = torch.tensor([prefix], device=forward.device)
                forward.states(ids, torch.ones_like(ids), torch.ones_like(ids).cumsum(dim=1) - 1, self._cache)

    def compute(self, units: Sequence[Sequence[Task]]) -> Iterator[Gradient]:
        """Yield the units' gradients [N, *shape], several at a time and in any order."""
        if not units:
            return
        base = self._policy.base
        tasks = [task for unit in units for task in unit]
        prompts = [self._settings.form.prompt(base, task) for task in tasks]
        rows = encode_targets(base, self._settings, tasks, prompts)
        size = count_records(self._policy, rows.tokens.widths)
        for shared, group in self._group_units(rows, units).items():
            for batch in _pack_units(group, size):
                yield self._compute_batch(rows, batch, shared, size)

    def _group_units(self, rows: TextRows, units: Sequence[Sequence[Task]]) -> dict[int, list[range]]:
        """Return each unit's rows, the shortest unit first, by the number of tokens that it shares with `prefix`."""
        lengths = rows.prompt_mask.sum(dim=1).tolist()
        prompts = rows.prompt_ids.tolist()
        spans = [range(*ends) for ends in pairwise(accumulate(map(len, units), initial=0))]
        groups: dict[int, list[range]] = {}
        for span in sorted(spans, key=lambda span: max(lengths[row] for row in span)):
            starts = [prompts[row][-lengths[row] : -1][: len(self.prefix)] for row in span]
            shared = len(self.prefix) if all(start == self.prefix for start in starts) else 0
            groups.setdefault(shared, []).append(span)
        return groups

    def _compute_batch(self, rows: TextRows, units: Sequence[range], shared: int, size: int) -> Gradient:
        """Return each unit's mean gradient over its rows, from passes of up to `size` rows."""
        indices = torch.tensor([row for unit in units for row in unit], device=self._policy.base.device)
        passes = []
        for selected in torch.split(indices, size):
            loss = partial(self._compute_loss, rows[selected], shared)
            passes.append(compute_record_gradients(self._policy, self._parameters, len(selected), loss))
        if len(indices) == len(units):
            return passes[0]
        means = []
        for parts in zip(*passes, strict=True):
            by_unit = torch.split(torch.cat(parts), list(map(len, units)))
            means.append(torch.stack([unit.mean(dim=0) for unit in by_unit]))
        return means

    def _compute_loss(self, rows: TextRows, shared: int, forward: BudgetedForward) -> torch.Tensor:
        """Return the summed cross-entropy of rows that start with `shared` tokens of the prefix."""
        if not shared or needs_checkpointing(forward, rows.tokens):
            return -rows.logprobs_apart(forward).sum()
        prompt_ids, prompt_mask, targets, target_mask = rows.tokens
        cache = _copy_cache(self._cache)
        cache.batch_select_indices(torch.zeros_like(targets[:, 0]))
        ids = torch.cat([prompt_ids[:, shared:], targets[:, :-1]], dim=1)
        ones = torch.ones_like(prompt_mask[:, :shared])
        mask = torch.cat([ones, prompt_mask[:, :-shared], target_mask[:, :-1]], dim=1)
        states = forward.states(ids, mask, (mask.cumsum(dim=1) - 1)[:, shared:], cache)[
            :, -targets.shape[1] :
        ]
        chunk = plan_memory(forward.shape, sum(rows.tokens.widths)).chunk_tokens
        return -(
            score_states(forward, states, targets, target_mask, gather_logprobs, chunk) * target_mask
        ).sum()


def _copy_cache(cache: Any) -> Any:
    """Return a cache that can grow separately. Transformers' layers share their tensors with the original."""
    if isinstance(cache, KeyValues):
        return copy.deepcopy(cache)
    copied = copy.copy(cache)
    copied.layers = list(map(copy.copy, cache.layers))
    return copied


def _pack_units(units: Sequence[range], size: int) -> Iterator[list[range]]:
    """Yield consecutive units with up to `size` rows together. A larger unit comes alone."""
    batch: list[range] = []
    for unit in units:
        if batch and sum(map(len, batch)) + len(unit) > size:
            yield batch
            batch = []
        batch.append(unit)
    yield batch
