"""Functions of each token's logits, computed in chunks so that the logits of a batch never exist at once.

Shapes: B rows, T completion tokens, N tokens, H hidden size, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch.utils.checkpoint import checkpoint

from symphony_fl.learning.model.forward import BudgetedForward
from symphony_fl.learning.model.heap import trim_heap

Score = Callable[[torch.Tensor, torch.Tensor], torch.Tensor]
"""Maps logits [N, V] and their tokens' indices in the flattened batch [N] to values [N], or without gradient [N, k]."""


def gather_logprobs(logits: torch.Tensor, ids: torch.Tensor) -> torch.Tensor:
    """Return the log-probabilities [N] of ``ids`` [N] under ``logits`` [N, V]."""
    return logits.gather(1, ids.unsqueeze(1)).squeeze(1) - torch.logsumexp(logits, dim=1)


def compute_token_kl(reference: torch.Tensor, logits: torch.Tensor) -> torch.Tensor:
    """Compute KL(reference || policy) per token from both logits: [..., V] -> [...]."""
    ref_logprobs = reference.log_softmax(dim=-1)
    logprobs = logits.log_softmax(dim=-1)
    return (ref_logprobs.exp() * (ref_logprobs - logprobs)).sum(dim=-1)


def score_logits(logits: torch.Tensor, indices: torch.Tensor, score: Score) -> torch.Tensor:
    """Apply ``score`` to logits [B, T, V] at once."""
    values = score(logits.flatten(0, 1), indices.flatten())
    return values.view(*indices.shape, *values.shape[1:])


def score_states(
    forward: BudgetedForward,
    states: torch.Tensor,
    indices: torch.Tensor,
    mask: torch.Tensor,
    score: Score,
    chunk_tokens: int,
) -> torch.Tensor:
    """Apply the output layer and ``score`` to states [B, T, H], a chunk at a time. Masked values mean nothing."""
    if mask.numel() <= chunk_tokens:
        return score_logits(forward.project(states), indices, score)

    def score_chunk(chunk: torch.Tensor, index: torch.Tensor) -> torch.Tensor:
        trim_heap()
        return score(forward.project(chunk), index)

    keep = mask.bool()
    results = []
    for chunk in zip(states[keep].split(chunk_tokens), indices[keep].split(chunk_tokens), strict=True):  # type: ignore[no-untyped-call]
        if not torch.is_grad_enabled():
            results.append(score_chunk(*chunk))
        elif forward.trains_head:
            results.append(checkpoint(score_chunk, *chunk, use_reentrant=False))
        else:
            results.append(_EagerGradient.apply(score_chunk, *chunk))  # type: ignore[no-untyped-call]
    values = torch.cat(results)
    return values.new_zeros(*mask.shape, *values.shape[1:]).index_put((keep,), values)


class _EagerGradient(torch.autograd.Function):
    """Differentiate at once and drop the logits: a value depends only on its own state, so [N, H] is the Jacobian."""

    @staticmethod
    def forward(ctx: Any, score: Score, states: torch.Tensor, indices: torch.Tensor) -> torch.Tensor:
        """Return ``score(states, indices)`` [N] for states [N, H], saving only its Jacobian for the backward pass."""
        # The hooks hide this inner graph from an enclosing checkpoint.
        with torch.enable_grad(), torch.autograd.graph.saved_tensors_hooks(torch.detach, torch.detach):
            states = states.detach().requires_grad_()
            values = score(states, indices)
            (jacobian,) = torch.autograd.grad(values.sum(), states)
        ctx.save_for_backward(jacobian)
        return values.detach()

    @staticmethod
    def backward(ctx: Any, gradient: torch.Tensor) -> tuple[None, torch.Tensor, None]:  # type: ignore[override]
        """Return (None, the states' gradient [N, H], None) from the values' `gradient` [N]."""
        return None, gradient.unsqueeze(1) * ctx.saved_tensors[0], None
