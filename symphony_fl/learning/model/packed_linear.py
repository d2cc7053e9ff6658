"""Faster linear layers for decoding on x86 CPUs.

With a few rows, a matrix product spends its time reading and repacking the weights. FBGEMM keeps them packed in
float16 and computes in float32. Only weights that float16 represents are packed, which includes checkpoints published
in 16 bits, so the sampled policy is the trained policy up to rounding.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

import torch
from torch.nn.functional import linear
from torch.utils.weak import WeakIdKeyDictionary

MAX_ROWS = 256  # BLAS is as fast with more
MIN_WEIGHTS = 1 << 16
SUBNORMAL_STEP = 2.0**-24  # of float16

_is_enabled = ContextVar("packed_weights", default=False)
_packed: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]


@contextmanager
def use_packed_weights() -> Iterator[None]:
    """Let `apply_linear` use packed weights in this thread. Gradients are disabled."""
    token = _is_enabled.set(
        torch.backends.quantized.engine in ("x86", "fbgemm")
        and "fbgemm" in torch.backends.quantized.supported_engines
        and hasattr(torch.ops.quantized, "linear_dynamic_fp16")
    )
    try:
        with torch.no_grad():
            yield
    finally:
        _is_enabled.reset(token)


def release_packed_weights() -> None:
    """Free all packed weights. They are rebuilt on demand."""
    _packed.clear()


def apply_linear(
    x: torch.Tensor,
    weight: torch.Tensor,
    bias: torch.Tensor | None = None,
    others: tuple[torch.Tensor, ...] = (),
) -> torch.Tensor:
    """Compute `torch.nn.functional.linear`, with the outputs of the weights in ``others`` concatenated after it.

    Inside `use_packed_weights`, up to `MAX_ROWS` rows use a cached float16 copy of the weights where possible.
    """
    packed = None
    if _is_enabled.get() and x.numel() <= MAX_ROWS * x.shape[-1]:
        version = [(one.data_ptr(), one._version) for one in (weight, *others)]  # noqa: SLF001
        entry = _packed.get(weight)
        if entry is None or entry[0] != version:
            entry = _packed[weight] = (
                version,
                _pack_weight(torch.cat([weight, *others]) if others else weight),
            )
        packed = entry[1]
    if packed is not None:
        y: torch.Tensor = torch.ops.quantized.linear_dynamic_fp16(x, packed)
    elif others:
        y = torch.cat([linear(x, one) for one in (weight, *others)], dim=-1)
    else:
        return linear(x, weight, bias)
    return y if bias is None else y.add_(bias)


def _pack_weight(weight: torch.Tensor) -> Any:
    """Prepack a large, frozen float32 CPU weight for FBGEMM; return None for others, or if float16 would change it."""
    if (
        weight.requires_grad
        or weight.dtype != torch.float32
        or not weight.is_cpu
        or weight.numel() < MIN_WEIGHTS
    ):
        return None
    if not all((rows.half() - rows).abs().max() <= SUBNORMAL_STEP for rows in torch.split(weight, 256)):
        return None
    return torch.ops.quantized.linear_prepack_fp16(weight, None)
