"""Functions of each token's logits, computed in chunks so that the logits of a batch never exist at once.

Shapes: B rows, T completion tokens, N tokens, H hidden size, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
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
    states, indices = states[keep], indices[keep]
    if not torch.is_grad_enabled():
        (values,) = _map_chunks(lambda *chunk: [score_chunk(*chunk)], states, indices, chunk_tokens)
    elif forward.trains_head:
        chunks = zip(torch.split(states, chunk_tokens), torch.split(indices, chunk_tokens), strict=True)
        values = torch.cat([checkpoint(score_chunk, *chunk, use_reentrant=False) for chunk in chunks])
    else:
        values = _EagerGradient.apply(score_chunk, states, indices, chunk_tokens)  # type: ignore[no-untyped-call]
    return values.new_zeros(*mask.shape, *values.shape[1:]).index_put((keep,), values)


def _map_chunks(
    function: Callable[[torch.Tensor, torch.Tensor], Sequence[torch.Tensor]],
    states: torch.Tensor,
    indices: torch.Tensor,
    size: int,
) -> list[torch.Tensor]:
    """Return the results [N, ...] of a function that takes `size` states and indices at a time.

    They are allocated once. A chunk's own would lie between the freed logits, whose blocks glibc then cannot reuse.
    """
    results: list[torch.Tensor] = []
    for start in range(0, max(1, len(states)), size):
        rows = slice(start, start + size)
        parts = function(states[rows], indices[rows])
        results = results or [part.new_empty(len(states), *part.shape[1:]) for part in parts]
        for result, part in zip(results, parts, strict=True):
            result[rows] = part
    return results


class _EagerGradient(torch.autograd.Function):
    """Differentiate at once and drop the logits: a value depends only on its own state, so [N, H] is the Jacobian."""

    @staticmethod
    def forward(
        ctx: Any, score: Score, states: torch.Tensor, indices: torch.Tensor, size: int
    ) -> torch.Tensor:
        """Return ``score(states, indices)`` [N] for states [N, H], saving only its Jacobian for the backward pass."""

        def differentiate(chunk: torch.Tensor, index: torch.Tensor) -> list[torch.Tensor]:
            # The hooks hide this inner graph from an enclosing checkpoint.
            with torch.enable_grad(), torch.autograd.graph.saved_tensors_hooks(torch.detach, torch.detach):
                chunk = chunk.detach().requires_grad_()
                values = score(chunk, index)
                return [values.detach(), *torch.autograd.grad(values.sum(), chunk)]

        values, jacobian = _map_chunks(differentiate, states, indices, size)
        ctx.save_for_backward(jacobian)
        return values

    @staticmethod
    def backward(ctx: Any, gradient: torch.Tensor) -> tuple[None, torch.Tensor, None, None]:  # type: ignore[override]
        """Return the states' gradient [N, H], in their place among the inputs, from the values' `gradient` [N]."""
        return None, gradient.unsqueeze(1) * ctx.saved_tensors[0], None, None
