"""Micro-batch size and gradient checkpointing of TRL's trainer under the memory budget."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import torch

from symphony_fl.learning.model.heap import checkpoint_layer
from symphony_fl.learning.model.memory_budget import (
    LOGIT_COPIES,
    MemoryBudgetError,
    Mode,
    ModelShape,
    estimate_pass_bytes,
    plan_memory,
)
from symphony_fl.learning.model.modules.module_forward import list_layers

_IMPORT_BYTES = 200_000_000  # TRL, datasets and pyarrow
_OVERHEAD = 1.6  # measured on CPU: peak growth per token, relative to `estimate_pass_bytes`

# TRL computes logits in tiles of this size.
_TILE_TOKENS = 4096
_TILE_VOCABULARY = 32768


@dataclass(frozen=True)
class MicroBatch:
    """Samples per forward pass, and whether the layers' activations are recomputed."""

    rows: int
    checkpointed: bool = False


def plan_micro_batch(
    shape: ModelShape, batch: int, prompt_tokens: int, completion_tokens: int, limit: MicroBatch
) -> MicroBatch:
    """Return the largest micro-batch within the budget and `limit`. TRL requires its size to divide `batch`.

    Layers are checkpointed if `limit` asks for it, or if a single sample does not fit otherwise.

    Raises
    ------
    MemoryBudgetError
        A single checkpointed sample does not fit.
    """
    plan = plan_memory(shape, prompt_tokens + completion_tokens)
    available = plan.available - (_IMPORT_BYTES if shape.device == "cpu" else 0)
    sizes = [rows for rows in range(min(batch, limit.rows), 0, -1) if batch % rows == 0]
    modes: tuple[Mode, ...] = ("checkpoint",) if limit.checkpointed else ("train", "checkpoint")
    for mode in modes:
        for rows in sizes:
            tile = min(rows * completion_tokens, _TILE_TOKENS) * min(shape.vocabulary, _TILE_VOCABULARY)
            # TRL repeats the prompt in every row.
            needed = estimate_pass_bytes(shape, mode, rows, rows, prompt_tokens, completion_tokens)
            needed = int(_OVERHEAD * needed) + 4 * LOGIT_COPIES * tile
            if needed <= available and (rows == 1 or needed <= plan.pass_bytes):
                return MicroBatch(rows, mode == "checkpoint")
        sizes = [1]  # samples this long gain little from batching
    raise MemoryBudgetError(
        f"limits.memory: with TRL, a sequence of {prompt_tokens + completion_tokens:,} tokens needs at least "
        f"{(plan.budget - available + needed) / 1e9:.2f} GB per agent, but the budget is {plan.budget / 1e9:.2f} GB. "
        "Raise limits.memory (on a device: --memory-limit), lower learner.max_new_tokens, or use learner=grpo"
    )


def checkpoint_layers(model: torch.nn.Module) -> None:
    """Wrap each layer's ``forward`` in activation checkpointing, in place. Raises `MemoryBudgetError` if unsupported.

    Transformers' own switch needs training mode, which would enable the base model's dropout.
    """
    layers = list_layers(model)
    if not layers:
        raise MemoryBudgetError(
            "the model does not support gradient checkpointing; raise limits.memory and leave "
            "learner.config.gradient_checkpointing off"
        )
    for layer in layers:
        layer.forward = partial(checkpoint_layer, layer.forward)
