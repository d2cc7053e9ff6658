"""`symphony doctor`: this machine's hardware and libraries, the model sizes that fit, and a checked training step."""

from __future__ import annotations

import platform
from collections.abc import Callable
from importlib.metadata import PackageNotFoundError, version

import psutil

from symphony_fl import __version__
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.model_size import (
    build_model_shape,
    describe_precision,
    list_precisions,
    replace_model_options,
)
from symphony_fl.build.placement import ACCELERATOR_BITS, HOST_BITS, choose_memory, select_accelerators
from symphony_fl.build.resources import set_local_resources
from symphony_fl.build.tolerances import derive_mismatch_limit
from symphony_fl.config.options import Recipe
from symphony_fl.launch.feasible import check_model_exists
from symphony_fl.launch.machine import processor
from symphony_fl.launch.resources import plan_resources, report_resources
from symphony_fl.learning.model.download import download_weights
from symphony_fl.learning.model.free_memory import read_free_memory
from symphony_fl.learning.model.hardware import Accelerator, probe_hardware
from symphony_fl.learning.model.memory_budget import estimate_minimum_bytes
from symphony_fl.learning.model.model_check import check_model
from symphony_fl.learning.model.model_metadata import ModelMetadata
from symphony_fl.training.precision import choose_precision

LIBRARIES = ("torch", "transformers", "peft", "trl", "bitsandbytes", "flwr", "ray", "mlflow")
SEQUENCE_TOKENS = 512
_CONFIG_KEYS = (
    "hidden_size",
    "intermediate_size",
    "num_hidden_layers",
    "num_attention_heads",
    "num_key_value_heads",
    "vocab_size",
    "tie_word_embeddings",
)
REFERENCE_MODELS = {
    name: dict(zip(_CONFIG_KEYS, values, strict=True))
    for name, values in {
        "SmolLM2-135M": (576, 1536, 30, 9, 3, 49152, True),
        "SmolLM2-360M": (960, 2560, 32, 15, 5, 49152, True),
        "TinyLlama-1.1B": (2048, 5632, 22, 32, 4, 32000, False),
        "SmolLM2-1.7B": (2048, 8192, 24, 32, 32, 49152, True),
        "Llama-3.2-3B": (3072, 8192, 28, 24, 8, 128256, True),
        "Mistral-7B": (4096, 14336, 32, 32, 8, 32000, False),
        "Qwen2.5-14B": (5120, 13824, 48, 40, 8, 152064, False),
        "Qwen2.5-32B": (5120, 27648, 64, 40, 8, 152064, False),
    }.items()
}


def diagnose_machine(model: str, device: str, report: Callable[[str], None]) -> bool:
    """Report on this machine, and return whether a training step of `model` on `device` passed its checks.

    Raises
    ------
    RecipeError, ModelError
        The device or the model cannot be used.
    """
    for name, text in _describe_machine():
        report(f"{name:<12} {text}")
    accelerators = select_accelerators(device)
    where = accelerators[0].device if accelerators else "the CPU"
    report(f"\nestimated memory on {where}, for a rank-8 adapter and sequences of {SEQUENCE_TOKENS} tokens:")
    for name, config in REFERENCE_MODELS.items():
        report(
            f"  {name:<16} {_describe_fit(ModelMetadata.assume_llama(config), next(iter(accelerators), None))}"
        )

    recipe = Recipe.model_validate({"limits": {"at_once": 1}})
    model = model or recipe.model.name
    check_model(model)
    check_model_exists(model)
    recipe = replace_model_options(recipe, {"name": model, "device": device})
    if accelerators:
        recipe = replace_model_options(recipe, choose_precision(recipe, accelerators, set())[0])
    resources = plan_resources(recipe, in_process=True)
    report(f"\none training step of {model}:")
    report_resources(recipe, resources, lambda line: report(f"  {line}"))
    download_weights(model, "", report)
    from symphony_fl.learning.rl.step_check import check_training_step  # loads torch

    set_local_resources(resources)
    results = check_training_step(recipe_policy(recipe), derive_mismatch_limit(recipe))
    for passed, text in results:
        report(f"  {'ok' if passed else 'FAILED':<7} {text}")
    return all(passed for passed, _ in results)


def _describe_machine() -> list[tuple[str, str]]:
    """Return (heading, text) pairs about the versions, the CPU, free memory and each accelerator."""
    hardware = probe_hardware()
    rows = [
        (
            "symphony-fl",
            f"{__version__}, Python {platform.python_version()}, {platform.platform(terse=True)}",
        ),
        ("libraries", ", ".join(f"{name} {_read_version(name)}" for name in LIBRARIES)),
        ("CPU", processor()),
        ("memory", f"{read_free_memory() / 1e9:.1f} of {psutil.virtual_memory().total / 1e9:.1f} GB free"),
    ]
    for one in hardware.accelerators:
        support = f"bfloat16 {'yes' if one.bfloat16 else 'no'}, nf4 {'yes' if one.nf4 else 'no'}"
        rows.append(("accelerator", f"{one.describe()}; {support}"))
    if hardware.problem:
        rows.append(("accelerator", f"{'unusable' if hardware.accelerators else 'none'}: {hardware.problem}"))
    return rows


def _read_version(library: str) -> str:
    """Return a distribution's installed version without importing it, or "missing"."""
    try:
        return version(library)
    except PackageNotFoundError:
        return "missing"


def _describe_fit(metadata: ModelMetadata, accelerator: Accelerator | None) -> str:
    """Return a line with a model's estimated GB in the first precision that fits free memory, or else the last."""
    recipe = Recipe.model_validate({})
    free, bits = (accelerator.free, ACCELERATOR_BITS) if accelerator else (read_free_memory(), HOST_BITS)
    for precision in list_precisions(accelerator):
        recipe = replace_model_options(recipe, precision)
        needed = estimate_minimum_bytes(build_model_shape(metadata, recipe), SEQUENCE_TOKENS)
        if needed <= choose_memory(recipe, free, bits):
            return f"{needed / 1e9:5.1f} GB  fits in {describe_precision(recipe)}"
    return f"{needed / 1e9:5.1f} GB  does not fit, even in {describe_precision(recipe)}"
