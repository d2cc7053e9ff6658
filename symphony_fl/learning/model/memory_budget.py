"""The memory budget of a process, and estimates of a pass through a model. Imports no torch.

The budget covers the runtime, the weights, the adapter's state, cached prefixes and one pass. The estimates depend
only on shapes, so equal budgets give equal micro-batches and reproducible results.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import Any, Literal

from symphony_fl.learning.model.free_memory import read_free_memory
from symphony_fl.learning.model.model_check import ModelError

Mode = Literal["train", "checkpoint", "score", "sample"]
"""A pass with gradient, the same with checkpointed layers, a pass without gradient, or decoding."""

RUNTIME_BYTES = 600_000_000  # Python and its libraries, or an accelerator's context
ADAPTER_COPIES = 16  # weights, gradient, Adam's moments, exchange state, and their copies during a commit
FRAGMENTATION = 1.25
LOGIT_COPIES = 5  # float32 temporaries of a softmax and its gradient
MIN_CHUNK, EFFICIENT_CHUNK = 16, 128  # tokens whose logits exist at a time
# Larger passes are no faster on a CPU, so all ample budgets give the same micro-batches.
CPU_PASS_BYTES = 3 << 30
CPU_PASS_TOKENS = 1024
PACKED_FROM = 256  # the hidden size from which a model counts as wide; SmolLM2 has 576, the toy model 96
QUERY_BLOCK = 1024  # longer inputs attend in blocks, which skip the keys after them
# Of `prefix_cache.py`
MIN_PREFIX = 384  # tokens; above `packed_linear.MAX_ROWS`, so that decoding and training round a prefix alike
MAX_PREFIX = 4096
CACHED_PREFIXES = 3  # per model: the frozen layers, the current adapter and a reference
# Their frequencies are the same for every input; "dynamic" and "longrope" change them with its length.
PLAIN_ROPE_TYPES = ("default", "linear", "llama3", "yarn")

_budget: int | None = None


class MemoryBudgetError(ModelError):
    """A single sequence does not fit the memory budget."""


@dataclass(frozen=True)
class ModelShape:
    """The sizes that determine a model's memory use. Widths are numbers per token and layer.

    Attributes
    ----------
    activation_width : saved for the backward pass.
    cache_width : keys and values.
    context_width : saved for the backward pass per attended token, by each row.
    pair_width : saved per pair of query and key.
    state_width : recurrent state per row.
    packed_bytes : size of the weights' copy for decoding (`packed_linear.py`), or 0 where there is none.
    caches_prefixes : whether its passes keep the start of a long sequence (`prefix_cache.py`).
    """

    layers: int
    hidden: int
    vocabulary: int
    activation_width: int
    cache_width: int
    context_width: int
    pair_width: int
    resident_bytes: int
    state_width: int = 0
    packed_bytes: int = 0
    item_size: int = 4
    device: str = "cpu"
    caches_prefixes: bool = False

    @classmethod
    def from_config(
        cls,
        config: Mapping[str, Any],
        *,
        parameters: int,
        dtype: str = "float32",
        quantization: str = "none",
        adapter_parameters: int = 0,
        device: str = "cpu",
        fused_attention: bool = True,
        adapter_dropout: bool = False,
        unquantized_parameters: int | None = None,
    ) -> ModelShape:
        """Derive the shape from the contents of a Transformers ``config.json``.

        ``parameters`` and ``adapter_parameters`` are counts. ``fused_attention`` means that the attention kernel does
        not store each head's scores, and ``adapter_dropout`` that LoRA dropout is on, which saves more activations.
        ``unquantized_parameters`` keep ``dtype`` under nf4; by default, the input and output embeddings.
        """
        config = {**config, **(config.get("text_config") or {})}

        def read(*names: str, default: int = 0) -> int:
            """Return the first non-zero setting among `names` (the maximum of a list), or else `default`."""
            value = next((config[name] for name in names if config.get(name)), default)
            return int(max(value) if isinstance(value, list) else value)

        hidden = read("hidden_size", "n_embd", "n_embed", "d_model", default=1)
        heads = read("num_attention_heads", "n_head", "n_heads", "num_heads", default=1)
        head_size = read("head_dim", default=hidden // heads)
        queries = heads * head_size
        keys = read("num_key_value_heads", default=heads) * head_size
        dense = read("intermediate_size", "n_inner", "ffn_dim", "ffn_hidden_size", default=4 * hidden)
        routed = read("num_experts_per_tok") * (read("moe_intermediate_size", default=dense) + hidden)
        inner = max(dense, routed) + read("shared_expert_intermediate_size", "shared_intermediate_size")
        state = read("linear_num_value_heads") * read("linear_key_head_dim") * read(
            "linear_value_head_dim"
        ) + read("mamba_expand", "expand") * hidden * read("mamba_d_state", "state_size")
        if has_only_attention(config.get("layer_types")):
            state = 0
        vocabulary = read("vocab_size", default=1)
        item_size = 4 if dtype == "float32" else 2
        weights = parameters * item_size
        if quantization == "nf4":  # a layer is dequantized for each product
            tables = vocabulary * hidden * (1 if config.get("tie_word_embeddings", True) else 2)
            full = tables if unquantized_parameters is None else unquantized_parameters
            weights = int(full * item_size + max(0, parameters - full) * 0.53) + 8 * hidden * dense
        is_packable = (dtype, quantization, device) == ("float32", "none", "cpu")
        dropped = 12 * hidden + 2 * inner if adapter_dropout else 0
        return cls(
            layers=read("num_hidden_layers", "n_layer", "n_layers", "num_layers", default=1),
            hidden=hidden,
            vocabulary=vocabulary,
            activation_width=8 * hidden + 4 * queries + 5 * inner + dropped + state,
            cache_width=2 * keys,
            context_width=2 * keys + 2 * queries,
            pair_width=1 if fused_attention else 3 * heads,
            resident_bytes=RUNTIME_BYTES + weights + 4 * ADAPTER_COPIES * adapter_parameters,
            state_width=state,
            packed_bytes=2 * parameters if is_packable else 0,
            item_size=item_size,
            device=device,
        )

    def add_autocast_copies(self) -> ModelShape:
        """Return the shape under `model.autocast`, whose two 16-bit copies replace the packed weights."""
        return replace(self, resident_bytes=self.resident_bytes + 2 * self.packed_bytes, packed_bytes=0)


def has_only_attention(layer_types: Sequence[str] | None) -> bool:
    """Return whether a model lists its layers, and none is recurrent, whatever its family allows."""
    return set(layer_types or ["unknown"]) <= {"attention", "full_attention", "sliding_attention"}


def estimate_pass_bytes(
    shape: ModelShape,
    mode: Mode,
    prompts: int,
    rows: int,
    prompt_tokens: int,
    completion_tokens: int,
    shared: int = 0,
) -> int:
    """Estimate the peak bytes of one pass over ``rows`` completions that share ``prompts`` prompts.

    Token counts are per sequence. The weights and the chunk of logits (`MemoryPlan.chunk_tokens`) are excluded.
    The first ``shared`` tokens of all prompts are read and cached once.
    """
    length = prompt_tokens + completion_tokens
    new = 1 if mode == "sample" else completion_tokens
    tokens = shared + prompts * (prompt_tokens - shared) + rows * new
    pairs = tokens * length
    width = shape.activation_width
    if not shape.pair_width and max(prompt_tokens, new) > QUERY_BLOCK:
        width += shape.hidden  # the plain pass joins its blocks of attention in a copy
    layer = 4 * (tokens * width + rows * length * shape.context_width + pairs * shape.pair_width)
    if mode == "train":
        total = (shape.layers + 1) * layer
    elif mode == "checkpoint":
        total = 2 * layer + shape.layers * tokens * shape.hidden * shape.item_size
    else:
        cached = shared + rows * (length - shared)
        total = layer + shape.layers * (
            cached * shape.cache_width * shape.item_size + 4 * rows * shape.state_width
        )
    if mode == "sample":
        total += 2 * _estimate_logit_bytes(shape, rows)
    return int(FRAGMENTATION * (total + 12 * pairs))  # the attention mask and its temporaries


def _estimate_logit_bytes(shape: ModelShape, tokens: int) -> int:
    """Estimate the bytes of float32 logits for ``tokens`` tokens, with the temporaries of softmax and its gradient."""
    return 4 * LOGIT_COPIES * tokens * shape.vocabulary


def _estimate_row_bytes(shape: ModelShape, tokens: int) -> int:
    """Estimate the peak bytes to sample one sequence or train on it with checkpointing, whichever is larger."""
    return max(
        estimate_pass_bytes(shape, "checkpoint", 1, 1, tokens, 0),
        estimate_pass_bytes(shape, "sample", 1, 1, tokens, 0),
    )


def _estimate_prefix_bytes(shape: ModelShape, tokens: int) -> int:
    """Estimate the bytes of the cached prefixes of sequences with ``tokens`` tokens."""
    if not shape.caches_prefixes or tokens <= MIN_PREFIX:
        return 0
    width = shape.layers * shape.cache_width + shape.hidden
    return CACHED_PREFIXES * min(tokens, MAX_PREFIX) * width * shape.item_size


def estimate_minimum_bytes(shape: ModelShape, tokens: int) -> int:
    """Estimate the smallest budget that can sample and train a sequence of ``tokens`` tokens."""
    kept = shape.resident_bytes + _estimate_prefix_bytes(shape, tokens)
    return kept + _estimate_logit_bytes(shape, MIN_CHUNK) + _estimate_row_bytes(shape, tokens)


def check_fit(shape: ModelShape, tokens: int, budget: int) -> None:
    """Raise `MemoryBudgetError` if a sequence of ``tokens`` tokens does not fit ``budget`` bytes."""
    needed = estimate_minimum_bytes(shape, tokens)
    if needed > budget:
        raise MemoryBudgetError(
            f"limits.memory: a sequence of {tokens:,} tokens needs about {needed / 1e9:.2f} GB per agent "
            f"({shape.resident_bytes / 1e9:.2f} GB for the model, adapter and runtime), but the budget is "
            f"{budget / 1e9:.2f} GB. Raise limits.memory (on a device: --memory-limit), shorten the prompts or "
            "learner.max_new_tokens, or use a smaller model, model.dtype=bfloat16 or model.quantization=nf4"
        )


@dataclass(frozen=True)
class MemoryPlan:
    """The division of a budget.

    Attributes
    ----------
    available : bytes for activations and the key-value cache.
    pass_bytes : the size up to which rows are joined into one training pass.
    chunk_tokens : tokens whose logits exist at a time.
    packs_weights : whether decoding may keep a packed copy of the weights.
    """

    shape: ModelShape
    budget: int
    available: int
    pass_bytes: int
    chunk_tokens: int
    packs_weights: bool

    def fits(
        self, mode: Mode, prompts: int, rows: int, prompt_tokens: int, completion_tokens: int, shared: int = 0
    ) -> bool:
        """Return whether `estimate_pass_bytes` is within `pass_bytes`, or within `available` for a single row."""
        limit = self.available if rows == 1 else self.pass_bytes
        return (
            estimate_pass_bytes(self.shape, mode, prompts, rows, prompt_tokens, completion_tokens, shared)
            <= limit
        )


def set_memory_budget(nbytes: int | None) -> None:
    """Set the peak memory of this process on the model's device. ``None`` derives it from the free memory."""
    global _budget
    if nbytes is not None and nbytes <= 0:
        raise ValueError(f"memory budget {nbytes}: must be a positive number of bytes")
    _budget = nbytes


@cache
def _read_spare_bytes(device: str) -> int:
    """Return the free memory at first use, rounded down to a power of two."""
    return 1 << max(0, read_free_memory(device).bit_length() - 1)


def get_host_budget() -> int:
    """Return the resident bytes that this process should stay below: the set budget, or else the free host memory.

    The free memory is read once and rounded down to a power of two.
    """
    return _budget or _read_spare_bytes("cpu")


def plan_memory(shape: ModelShape, tokens: int = 0) -> MemoryPlan:
    """Divide the process's memory budget among activations, logits and packed weights for a loaded model.

    Fitting a sequence of ``tokens`` tokens takes priority over speed.
    """
    budget = _budget or shape.resident_bytes + _read_spare_bytes(shape.device)
    available = max(0, budget - shape.resident_bytes - _estimate_prefix_bytes(shape, tokens))
    spare = available - _estimate_row_bytes(shape, tokens)
    wanted = max(EFFICIENT_CHUNK, (1 << 22 if shape.device == "cpu" else 1 << 27) // shape.vocabulary)
    chunk = max(MIN_CHUNK, min(wanted, spare // 4 // _estimate_logit_bytes(shape, 1)))
    packs_weights = 0 < shape.packed_bytes <= spare // 3
    available -= _estimate_logit_bytes(shape, chunk) + (shape.packed_bytes if packs_weights else 0)
    cap = max(CPU_PASS_BYTES, estimate_pass_bytes(shape, "train", 1, 1, CPU_PASS_TOKENS, 0))
    pass_bytes = min(available, cap) if shape.device == "cpu" else available
    return MemoryPlan(shape, budget, available, pass_bytes, chunk, packs_weights)
