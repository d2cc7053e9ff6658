"""Micro-batches that fit the memory budget, for sampling, scoring and training.

Shapes: B rows, D distinct rows, P prompt tokens, T completion tokens.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from os.path import commonprefix
from typing import NamedTuple

import torch
from torch.utils.checkpoint import checkpoint

from symphony_fl.learning.model.forward import BudgetedForward, Forward
from symphony_fl.learning.model.memory_budget import MemoryPlan, Mode, check_fit, plan_memory
from symphony_fl.learning.model.packed_linear import release_packed_weights
from symphony_fl.learning.rl.token_tree import TokenTree

LONG_PREFIX = 384  # tokens from which the common start of the prompts decides the cost of a batch
PREFIX_SHARE = 0.75  # of a row, from which a shorter start does too
TREE_TOKENS = 2048  # of a tree besides that start; attention is quadratic in its size


class Tokens(NamedTuple):
    """Left-padded prompts [B, P] and right-padded completions [B, T] with their masks."""

    prompt_ids: torch.Tensor
    prompt_mask: torch.Tensor
    completion_ids: torch.Tensor
    completion_mask: torch.Tensor

    @property
    def widths(self) -> tuple[int, int]:
        """The padded lengths of the prompts and of the completions, (P, T)."""
        return self.prompt_ids.shape[1], self.completion_ids.shape[1]

    def list_rows(self) -> list[tuple[list[int], list[int]]]:
        """Return each row's prompt and completion, without padding."""
        prompt_ids, prompt_mask, ids, mask = (column.cpu() for column in self)
        return [
            (prompt_ids[row][prompt_mask[row].bool()].tolist(), ids[row][mask[row].bool()].tolist())
            for row in range(len(ids))
        ]

    def select(self, rows: torch.Tensor | slice) -> Tokens:
        """Return these rows, without the columns that are padding in all of them."""
        first = self.prompt_mask.shape[1] - int(self.prompt_mask[rows].sum(dim=1).max())
        last = max(1, int(self.completion_mask[rows].sum(dim=1).max()))
        return Tokens(
            self.prompt_ids[rows, first:],
            self.prompt_mask[rows, first:],
            self.completion_ids[rows, :last],
            self.completion_mask[rows, :last],
        )


def distinct_rows(*columns: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    """Return the first index of each distinct row [D], and the position of every row among those [B]."""
    seen: dict[bytes, tuple[int, int]] = {}
    rows = torch.cat(columns, dim=1).cpu().numpy()
    inverse = [seen.setdefault(row.tobytes(), (len(seen), index))[0] for index, row in enumerate(rows)]
    device = columns[0].device
    return (
        torch.tensor([index for _, index in seen.values()], dtype=torch.int64, device=device),
        torch.tensor(inverse, dtype=torch.int64, device=device),
    )


def count_long_prefix(prompts: Sequence[list[int]], least: int = LONG_PREFIX) -> int:
    """Return the length of the common start of several prompts, or 0 if it is below `least`."""
    shared = len(commonprefix(prompts)) if len(prompts) > 1 else 0
    return shared if shared >= least else 0


def measure_common_start(tokens: Tokens) -> int:
    """Return `count_long_prefix` of a batch. Half the length suffices if the start makes up most of each row."""
    least = min(LONG_PREFIX, max(LONG_PREFIX // 2, int(PREFIX_SHARE * sum(tokens.widths))))
    if tokens.widths[0] < least:
        return 0
    return count_long_prefix([prompt for prompt, _ in tokens.list_rows()], least)


def prefers_tree(forward: Forward | None, tokens: Tokens) -> bool:
    """Return whether a batch is scored as a `TokenTree`."""
    return getattr(forward, "reads_trees", False) and measure_common_start(tokens) > 0


def _fits_tree(plan: MemoryPlan, mode: Mode, tree: TokenTree) -> bool:
    """Return whether a tree fits the budget; in training, at least with gradient checkpointing."""
    return plan.fits("checkpoint" if mode == "train" else mode, 1, 1, len(tree), 0)


def _split_trees(plan: MemoryPlan, tokens: Tokens, mode: Mode, max_rows: int) -> Iterator[slice]:
    """Yield consecutive micro-batches, each with as large a tree as the budget and `TREE_TOKENS` allow."""
    shared = measure_common_start(tokens)
    max_nodes = shared + max(shared, TREE_TOKENS)
    tree = TokenTree()
    start = 0
    keys = distinct_rows(*tokens)[1].tolist()
    for row, (prompt, completion) in enumerate(tokens.list_rows()):
        check_fit(plan.shape, len(prompt) + len(completion), plan.budget)
        tree.add_row(prompt, completion)
        is_full = (
            len(set(keys[start : row + 1])) > max_rows
            or len(tree) > max_nodes
            or not _fits_tree(plan, mode, tree)
        )
        if is_full and row > start:
            yield slice(start, row)
            start = row
            tree = TokenTree()
            tree.add_row(prompt, completion)
    yield slice(start, len(tokens.prompt_ids))


def prepare_plan(forward: Forward | None, tokens: int) -> MemoryPlan | None:
    """Return the memory plan for sequences of ``tokens`` tokens, or None unless ``forward`` is a `BudgetedForward`.

    Free the packed decoding weights if the plan needs their memory.
    """
    if not isinstance(forward, BudgetedForward):
        return None
    plan = plan_memory(forward.shape, tokens)
    if forward.shape.packed_bytes and not plan.packs_weights:
        release_packed_weights()
    return plan


def split_rows(
    forward: Forward | None, tokens: Tokens, mode: Mode, *, max_rows: int | None = None, shares: bool = True
) -> Iterator[slice]:
    """Yield consecutive micro-batches, each as large as the budget and ``max_rows`` distinct rows allow.

    With ``shares``, equal prompts and equal rows count once, and a prompt's rows stay together if they fit.

    Raises
    ------
    MemoryBudgetError
        A single row does not fit.
    """
    count = len(tokens.prompt_ids)
    shares_rows = shares and mode != "sample"
    plan = prepare_plan(forward, sum(tokens.widths))
    if not count:
        return
    if shares_rows and plan is not None and prefers_tree(forward, tokens):
        yield from _split_trees(plan, tokens, mode, max_rows or count)
        return
    if count <= (max_rows or count) and (plan is None or plan.fits(mode, count, count, *tokens.widths)):
        yield slice(0, count)
        return
    row_keys = distinct_rows(*tokens)[1].tolist() if shares_rows else list(range(count))
    shares_prompts = shares and getattr(forward, "forks_cache", True)
    prompt_keys = distinct_rows(*tokens[:2])[1].tolist() if shares_prompts else row_keys
    prompt_lengths = tokens.prompt_mask.sum(dim=1).tolist()
    lengths = tokens.completion_mask.sum(dim=1).tolist()
    shared = (
        measure_common_start(tokens) if mode == "sample" and getattr(forward, "shares_cache", False) else 0
    )

    def find_end(start: int) -> int:
        """Return the exclusive end of the micro-batch at `start`. If memory runs out, prefer a prompt boundary."""
        prompts = set()
        rows = set()
        widths = (0, 0)
        boundary = 0
        for row in range(start, count):
            if row > start and prompt_keys[row] != prompt_keys[row - 1]:
                boundary = row
            prompts.add(prompt_keys[row])
            rows.add(row_keys[row])
            widths = max(widths[0], prompt_lengths[row]), max(widths[1], lengths[row])
            if len(rows) > (max_rows or count):
                return row
            if plan is not None and not plan.fits(mode, len(prompts), len(rows), *widths, shared):
                if len(rows) > 1:
                    return boundary or row
                check_fit(plan.shape, sum(widths), plan.budget)
        return count

    start = 0
    while start < count:
        end = find_end(start)
        yield slice(start, end)
        start = end


def map_micro_batches(
    forward: Forward, tokens: Tokens, compute: Callable[[Tokens, slice], torch.Tensor], *, shares: bool = True
) -> torch.Tensor:
    """Concatenate ``compute(micro_batch, rows)``, a tensor [rows, about T, ...], padded with zeros.

    Several micro-batches are recomputed one at a time in the backward pass, which bounds the memory of any loss. A loss
    that is a sum over rows avoids this second forward pass by calling `split_rows` itself.
    With ``shares``, equal prompts and equal rows count once against the memory budget.
    """
    is_training = torch.is_grad_enabled()
    slices = list(split_rows(forward, tokens, "train" if is_training else "score", shares=shares))
    results = []
    for rows in slices:
        part = tokens.select(rows)
        if is_training and len(slices) > 1:
            values = checkpoint(compute, part, rows, use_reentrant=False)
        else:
            values = compute(part, rows)
        padding = values.new_zeros(len(values), tokens.widths[1] - part.widths[1], *values.shape[2:])
        results.append(torch.cat([values, padding], dim=1))
    return torch.cat(results)


def needs_checkpointing(forward: Forward, tokens: Tokens) -> bool:
    """Return whether the activations of all layers exceed the budget for one row of a micro-batch."""
    plan = prepare_plan(forward, sum(tokens.widths))
    return torch.is_grad_enabled() and plan is not None and not plan.fits("train", 1, 1, *tokens.widths)
