"""QLoRA's base model: weights in 4-bit NormalFloat (bitsandbytes), gradients through them.

Dettmers, Pagnoni, Holtzman, Zettlemoyer, "QLoRA: Efficient Finetuning of Quantized LLMs", NeurIPS 2023.

This module avoids a silent failure: on CPUs with AVX512-BF16, bitsandbytes repacks a weight at its first
forward pass in evaluation mode (the first generation), and from then on multiplies outside autograd. The
adapters of all earlier layers would then receive zero gradients, without any error.
"""

from __future__ import annotations

from typing import Any

import torch

from symphony_fl.learning.model.model_check import ModelError


def nf4_config(dtype: torch.dtype) -> object:
    """Return transformers' configuration for NF4 with double quantization, computing in `dtype` (QLoRA §3)."""
    from transformers import BitsAndBytesConfig

    return BitsAndBytesConfig(
        load_in_4bit=True,
        bnb_4bit_quant_type="nf4",
        bnb_4bit_use_double_quant=True,
        bnb_4bit_compute_dtype=dtype,
    )


def make_trainable(model: torch.nn.Module) -> int:
    """Keep every 4-bit layer inside autograd, and return their number. Call this before the first forward pass."""
    import bitsandbytes

    layers = [module for module in model.modules() if isinstance(module, bitsandbytes.nn.Linear4bit)]
    for layer in layers:
        layer.support_avx512bf16_for_cpu = False
    return len(layers)


def set_dtype(model: torch.nn.Module, dtype: torch.dtype) -> None:
    """Make a 4-bit checkpoint compute in `dtype`. Transformers ignores that argument and keeps the stored one."""
    from bitsandbytes.nn import Linear4bit

    for module in model.modules():
        if isinstance(module, Linear4bit):
            module.compute_dtype = module.weight.quant_state.dtype = dtype
    for parameter in model.parameters():
        if parameter.is_floating_point() and not hasattr(parameter, "quant_state"):
            parameter.data = parameter.data.to(dtype)


def dequantize(model: Any, dtype: torch.dtype) -> None:
    """Replace the 4-bit layers of a transformers model by ordinary ones with the same weights, in place."""
    from transformers.pytorch_utils import Conv1D

    transposed = [
        name for name, layer in model.named_modules() if getattr(layer, "source_cls", None) is Conv1D
    ]
    set_dtype(model, dtype)
    model.dequantize(dtype)
    model.is_loaded_in_4bit = False
    for name in transposed:  # GPT-2 stores weights as [in, out]
        linear = model.get_submodule(name)
        layer = Conv1D(linear.out_features, linear.in_features)
        layer.weight.data = linear.weight.data.T.contiguous()
        layer.bias = linear.bias
        model.set_submodule(name, layer)


def enable_tiling(model: torch.nn.Module) -> None:
    """Switch the model's 4-bit layers to `TiledLinear4bit`, in place."""
    from bitsandbytes.nn import Linear4bit

    from symphony_fl.learning.model.modules.tiled_linear import TiledLinear4bit

    for module in model.modules():
        if type(module) is Linear4bit:
            module.__class__ = TiledLinear4bit


def probe(device: torch.device) -> None:
    """Test one 4-bit layer on a device: quantize it, run it as in generation, then check its gradient.

    Raises
    ------
    ModelError
        4-bit arithmetic does not run here, or its gradient is not W^T g.
    """
    try:
        error = _measure_gradient_error(device)
    except (ImportError, RuntimeError, NotImplementedError, AttributeError, OSError) as cause:
        line = (str(cause).strip().splitlines() or [type(cause).__name__])[0]
        raise ModelError(
            f"model.quantization = 'nf4': does not run on {device} here ({line}); use model.quantization=none"
        ) from cause
    if not error < 0.02:
        raise ModelError(
            f"model.quantization = 'nf4': gradients through 4-bit layers are wrong on {device} here "
            f"(relative error {error:.2g}); use model.quantization=none"
        )


def _measure_gradient_error(device: torch.device) -> float:
    """Return |dL/dx - W^T g| / |W^T g| for a 4-bit layer that has already run in evaluation mode."""
    import bitsandbytes
    from bitsandbytes.functional import dequantize_4bit

    size = 128
    weight = torch.linspace(-1, 1, size * size).reshape(size, size).sin()
    layer = bitsandbytes.nn.Linear4bit(size, size, bias=False, compute_dtype=torch.float32, quant_type="nf4")
    layer.load_state_dict({"weight": weight})
    layer.to(device)
    make_trainable(layer)
    layer.eval()
    with torch.no_grad():
        layer(torch.ones(1, size, device=device))
    x = torch.ones(3, size, device=device, requires_grad=True)
    layer(x).sum().backward()
    if x.grad is None:
        return float("inf")
    expected = dequantize_4bit(layer.weight.data, layer.weight.quant_state).float().sum(0)
    return float((x.grad - expected).norm() / (expected.norm() * 3**0.5))
