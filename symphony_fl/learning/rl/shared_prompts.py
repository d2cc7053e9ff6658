"""Log-probabilities for the training pass of a group sampler, with shared prompts and rows computed once.

The G samples of a GRPO group share their prompt. Read as G rows of P + T tokens, the prompt costs G P of the
G (P + T) tokens of a forward and backward pass. Here the U distinct prompts are read once, their key-value
cache is repeated for the rows of the group, and only the completions are read per row. Equal samples of a
group are one row: U P + D (T - 1) tokens for D distinct rows. The gradient flows back through the repeated
cache, so it is that of the plain computation.

Models whose cache cannot be copied, and rows that need gradient checkpointing, are read whole. Rows with a long
common start are read as a tree (`token_tree.py`).

Shapes: B rows, D distinct rows, U distinct prompts, P prompt tokens, T completion tokens, V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable
from os.path import commonprefix

import torch

from symphony_fl.learning.model.forward import BudgetedForward, Cache, Forward
from symphony_fl.learning.model.forward_choice import forward_of
from symphony_fl.learning.model.memory_budget import plan_memory
from symphony_fl.learning.rl.micro_batches import (
    Tokens,
    distinct_rows,
    map_micro_batches,
    needs_checkpointing,
    prefers_tree,
)
from symphony_fl.learning.rl.token_scores import Score, gather_logprobs, score_logits, score_states
from symphony_fl.learning.rl.token_tree import TokenTree

SHORT_BATCH = 1536  # tokens up to which the attention of a tree costs little
MIN_SHARED_PREFIX = 24  # tokens; a shorter prefix does not pay for a forward pass of its own


def read_prompts(
    forward: Forward, ids: torch.Tensor, mask: torch.Tensor, *, as_states: bool = False
) -> tuple[torch.Tensor, Cache, torch.Tensor]:
    """Read left-padded prompts [U, P]. Return the next token's logits [U, 1, V], the cache, and the cache's mask.

    A prefix of all prompts, such as a system prompt, is read once. The padding then follows the prefix in the cache.
    ``as_states`` returns the output layer's input instead of logits.
    """
    cache = forward.new_cache()

    def read(ids: torch.Tensor, mask: torch.Tensor) -> torch.Tensor:
        """Add `ids` to the cache and return the last position's logits or states. `mask` also covers the cache."""
        positions = _compute_positions(mask)[:, -ids.shape[1] :]
        if as_states:
            return forward.states(ids, mask, positions, cache)[:, -1:]
        return forward.logits(ids, mask, positions, cache, last_only=True)

    shared = _count_shared_tokens(ids, mask) if getattr(forward, "allows_gaps", False) else 0
    if shared >= MIN_SHARED_PREFIX:
        ones = torch.ones_like(mask[:, :shared])
        read(ids[0, mask[0].bool()][None, :shared], ones[:1])
        cache.batch_select_indices(torch.zeros_like(mask[:, 0]))
        ids = ids[:, shared:]
        mask = torch.cat([ones, mask[:, :-shared]], dim=1)
    return read(ids, mask), cache, mask


def _count_shared_tokens(ids: torch.Tensor, mask: torch.Tensor) -> int:
    """Return the length of the common prefix of several prompts, leaving each its last token."""
    if len(ids) < 2 or ids.shape[1] <= MIN_SHARED_PREFIX:
        return 0
    lengths = mask.sum(dim=1).tolist()
    return len(commonprefix([row[-length:-1] for row, length in zip(ids.tolist(), lengths, strict=True)]))


def completion_logprobs(
    model: torch.nn.Module | Forward,
    prompt_ids: torch.Tensor,
    prompt_mask: torch.Tensor,
    completion_ids: torch.Tensor,
    completion_mask: torch.Tensor,
    *,
    temperature: float = 1.0,
    packs_short: bool = False,
) -> torch.Tensor:
    """Return every completion token's conditional log-probability, float32 [B, T], with gradient.

    Parameters
    ----------
    prompt_ids, prompt_mask : [B, P], padded on the left.
    completion_ids, completion_mask : [B, T], padded on the right.
    packs_short : as in `score_tokens`.

    Masked values are undefined.
    """
    ids = completion_ids.flatten()

    def score(logits: torch.Tensor, indices: torch.Tensor) -> torch.Tensor:
        """Return the log-probabilities of the completion tokens at `indices`, positions in the flattened [B, T]."""
        return gather_logprobs(logits if temperature == 1.0 else logits / temperature, ids[indices])

    tokens = Tokens(prompt_ids, prompt_mask, completion_ids, completion_mask)
    return score_tokens(forward_of(model), tokens, score, packs_short=packs_short)


def score_tokens(
    forward: Forward, tokens: Tokens, score: Score, *, packs_short: bool = False
) -> torch.Tensor:
    """Apply ``score`` to the logits of every completion token within the memory budget; [B, T], with gradient.

    Equal rows are scored once. Masked values are undefined. With ``packs_short``, a small batch is read as one tree,
    which has no padding and is faster than separate passes over its prefix, prompts and completions.
    """
    rows_D, inverse_B = distinct_rows(*tokens)
    width = tokens.widths[1]
    indices_DT = rows_D.unsqueeze(1) * width + torch.arange(width, device=rows_D.device)
    distinct = Tokens(*(column[rows_D] for column in tokens))
    is_tree = prefers_tree(forward, distinct)
    if packs_short and getattr(forward, "reads_trees", False):
        is_tree |= int(distinct.prompt_mask.sum() + distinct.completion_mask.sum()) <= SHORT_BATCH

    def compute(part: Tokens, rows: slice) -> torch.Tensor:
        """Score one micro-batch, the slice `rows` of the distinct rows, in chunks if its logits do not fit at once."""
        indices = indices_DT[rows, : part.widths[1]]
        if isinstance(forward, BudgetedForward):
            chunk = plan_memory(forward.shape, sum(tokens.widths)).chunk_tokens
            if is_tree:
                return score_states(
                    forward, _read_tree(forward, part), indices, part.completion_mask, score, chunk
                )
            if indices.numel() > chunk or _reads_whole_rows(forward, part):
                return score_states(
                    forward, _read_states(forward, part), indices, part.completion_mask, score, chunk
                )
        return score_logits(_read_shared(forward, part, as_states=False), indices, score)

    return map_micro_batches(forward, distinct, compute)[inverse_B]


def capture_logits(forward: Forward, tokens: Tokens) -> Callable[[torch.Tensor], torch.Tensor]:
    """Return a function from indices in the flattened completions [N] to their present logits [N, V].

    It stays valid when the adapter changes. Only hidden states are stored, unless the output layer is trained.
    """
    with torch.no_grad():
        if not isinstance(forward, BudgetedForward) or forward.trains_head:
            return completion_logits(forward, *tokens).flatten(0, 1).__getitem__
        is_tree = prefers_tree(forward, tokens)
        read = _read_tree if is_tree else _read_states
        states = map_micro_batches(forward, tokens, lambda part, _: read(forward, part), shares=is_tree)
    return lambda indices: forward.project(states.flatten(0, 1)[indices]).detach()


def completion_logits(
    model: torch.nn.Module | Forward,
    prompt_ids: torch.Tensor,
    prompt_mask: torch.Tensor,
    completion_ids: torch.Tensor,
    completion_mask: torch.Tensor,
) -> torch.Tensor:
    """Return the logits of every completion token, float32 [B, T, V]. `score_tokens` needs less memory.

    Prompts [B, P] are left-padded, and completions [B, T] right-padded.
    """
    tokens = Tokens(prompt_ids, prompt_mask, completion_ids, completion_mask)
    rows_D, inverse_B = distinct_rows(*tokens)
    return _read_shared(forward_of(model), Tokens(*(column[rows_D] for column in tokens)), as_states=False)[
        inverse_B
    ]


def read_whole_rows(forward: Forward, tokens: Tokens) -> torch.Tensor:
    """Return the states at each prompt's last token and at every completion token, [B, 1 + T, hidden]."""
    ids = torch.cat([tokens.prompt_ids, tokens.completion_ids], dim=1)
    mask = torch.cat([tokens.prompt_mask, tokens.completion_mask], dim=1)
    if isinstance(forward, BudgetedForward):
        states = forward.read_rows(
            ids, mask, _compute_positions(mask), checkpointed=needs_checkpointing(forward, tokens)
        )
    else:
        states = forward.states(ids, mask, _compute_positions(mask), forward.new_cache())
    return states[:, tokens.widths[0] - 1 :]


def _reads_whole_rows(forward: BudgetedForward, tokens: Tokens) -> bool:
    """Return whether prompts cannot be shared: the cache cannot be copied, or the rows need gradient checkpointing."""
    return not forward.forks_cache or needs_checkpointing(forward, tokens)


def _read_states(forward: BudgetedForward, tokens: Tokens) -> torch.Tensor:
    """Return the states that predict the completion tokens, [D, T, hidden]."""
    if _reads_whole_rows(forward, tokens):
        return read_whole_rows(forward, tokens)[:, :-1]
    return _read_shared(forward, tokens, as_states=True)


def _read_tree(forward: BudgetedForward, tokens: Tokens) -> torch.Tensor:
    """Return the states [D, T, hidden] from one pass over the distinct prefixes of the rows."""
    tree = TokenTree()
    for prompt, completion in tokens.list_rows():
        tree.add_row(prompt, completion)
    fits = plan_memory(forward.shape, sum(tokens.widths)).fits("train", 1, 1, len(tree), 0)
    return tree.read_states(forward, checkpointed=torch.is_grad_enabled() and not fits)


def _read_shared(forward: Forward, tokens: Tokens, *, as_states: bool) -> torch.Tensor:
    """Return logits [D, T, V] or states [D, T, hidden]. Every prompt is read once, every completion in full."""
    prompt_ids, prompt_mask, completion_ids, completion_mask = tokens
    prompts_U, source_D = distinct_rows(prompt_ids, prompt_mask)
    first, cache, cache_mask = read_prompts(
        forward, prompt_ids[prompts_U], prompt_mask[prompts_U], as_states=as_states
    )
    first = first[source_D]  # predicts the first completion token
    if completion_ids.shape[1] == 1:
        return first
    cache.batch_select_indices(source_D)
    mask = torch.cat([cache_mask[source_D], completion_mask], dim=1)[:, :-1]
    inputs = completion_ids[:, :-1], mask, _compute_positions(mask)[:, prompt_ids.shape[1] :], cache
    rest = forward.states(*inputs) if as_states else forward.logits(*inputs, last_only=False)
    return torch.cat([first, rest], dim=1)


def _compute_positions(mask: torch.Tensor) -> torch.Tensor:
    """Return position ids [B, n] that count from each row's first real token."""
    return (mask.cumsum(dim=1) - 1).clamp(min=0)
