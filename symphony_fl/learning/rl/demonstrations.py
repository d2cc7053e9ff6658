"""The supervised loss on whole episodes. Only the model's own turns count.

A reply that nobody judges has no right wording. As a target, a program's sentence would replace the model's own words,
and without any loss they decay. Its `OPEN` tokens therefore take KL(base || policy) over the whole vocabulary, which
has no gradient until the wording drifts.

Shapes: B episodes, T tokens after the prompt, N tokens, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
import torch
from torch.nn.functional import cross_entropy
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.micro_batches import measure_common_start, split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import capture_logits, score_tokens
from symphony_fl.learning.rl.token_scores import compute_token_kl
from symphony_fl.tools.formats import OPEN

EpisodeTokens = tuple[list[int], list[int], list[int]]
"""The prompt's ids, the further ids, and for each of those a 1 if it is a target, or else 0 or `OPEN`."""

Reference = Callable[[torch.Tensor], torch.Tensor]
"""Maps indices in the flattened [B, T] to the base model's logits [N, V]."""


def encode_demonstrations(gradient: PolicyGradient, prompts: Sequence[Prompt]) -> list[EpisodeTokens]:
    """Return the demonstrations of the prompts that have one, up to the token limit of an episode."""
    limit = gradient.settings.max_new_tokens
    batch = []
    for prompt in prompts:
        if prompt.scenario and prompt.scenario.demonstration:
            ids, written = prompt.scenario.format.encode_episode(prompt.scenario.demonstration)
            (prompt_ids,) = prompt_tokens(gradient.policy.base.tokenizer, [(prompt.text, True)])
            batch.append((prompt_ids, ids[:limit], written[:limit]))
    return batch


def compute_episode_losses(
    gradient: PolicyGradient, batch: Sequence[EpisodeTokens], kl: float = 0.0
) -> Iterator[torch.Tensor]:
    """Yield losses that sum to the mean cross-entropy of the targets. `kl` is the weight of an open token."""
    base = gradient.policy.base
    forward = gradient.policy.forward
    prompts, ids, written = zip(*batch, strict=True)
    padded = [
        pad_sequence(list(map(torch.tensor, rows)), True)
        for rows in (ids, [[1] * len(one) for one in ids], written)
    ]
    *parts, written_BT = (
        one.to(base.device) for one in (*left_padded(prompts, base.tokenizer.pad_token_id), *padded)
    )
    rows = TextRows(*parts)
    is_target_BT = written_BT == 1
    weights_BT = is_target_BT + kl * (written_BT == OPEN)
    for selected in split_rows(forward(train=True), rows.tokens, "train"):
        part = rows[selected]
        columns = slice(part.completion_ids.shape[1])
        is_open_BT = written_BT[selected, columns] == OPEN
        if kl and is_open_BT.any():
            reference = _capture_base(gradient.policy, part, is_open_BT.any(dim=1))
            score = partial(_score_anchored, part.completion_ids, is_open_BT, reference)
            scores_BT = score_tokens(forward(train=True), part.tokens, score)
        else:
            scores_BT = part.logprobs(forward(train=True))
        yield -(scores_BT * weights_BT[selected, columns]).sum() / is_target_BT.sum()


def _capture_base(policy: Policy, rows: TextRows, is_needed_B: torch.Tensor) -> Reference:
    """Return the base model's logits, which are valid in the needed rows."""
    needed = rows[is_needed_B]
    # Unlike a disabled adapter, one of zeros reuses the cached readings of the tools.
    with policy.holding(np.zeros_like(policy.get())):
        forward = policy.forward(train=False, common_start=measure_common_start(rows.tokens))
        read_logits = capture_logits(forward, needed.tokens)
    starts_B = (is_needed_B.cumsum(dim=0) - 1) * needed.completion_ids.shape[1]
    width = rows.completion_ids.shape[1]
    return lambda indices_N: read_logits(starts_B[indices_N // width] + indices_N % width)


def _score_anchored(
    ids_BT: torch.Tensor,
    is_open_BT: torch.Tensor,
    reference: Reference,
    logits_NV: torch.Tensor,
    indices_N: torch.Tensor,
) -> torch.Tensor:
    """Return each token's log-probability, or for an open one the negative divergence from the reference."""
    # Over a large vocabulary, the fused kernel is several times as fast as `gather_logprobs`.
    scores_N = -cross_entropy(logits_NV, ids_BT.flatten()[indices_N], reduction="none")
    is_open_N = is_open_BT.flatten()[indices_N]
    if not is_open_N.any():
        return scores_N
    divergences = compute_token_kl(reference(indices_N[is_open_N]), logits_NV[is_open_N])
    return scores_N.index_put((is_open_N,), -divergences)
