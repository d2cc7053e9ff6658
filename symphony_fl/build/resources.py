"""Resolution of `limits.threads`, `limits.memory` and `limits.at_once` on this machine.

A launcher resolves them once for all simulated agents (`launch/resources.py`). Any other process resolves them when
it first loads a recipe's model. Values given to `set_local_resources` take precedence over the recipe's.
"""

from __future__ import annotations

import os

import psutil

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.resources import Resources, parse_memory
from symphony_fl.learning.model.free_memory import count_cores, read_free_memory, read_peak_memory
from symphony_fl.learning.model.memory_budget import (
    MemoryBudgetError,
    ModelShape,
    check_fit,
    set_memory_budget,
)
from symphony_fl.learning.model.model_check import chosen_device
from symphony_fl.learning.model.model_metadata import read_model_metadata

MIN_THREADED_WIDTH = 256
"""Narrower models get one thread: their matrix products are too small to split."""
USABLE_MEMORY = 0.9
"""Share of the free memory that automatic budgets divide. The rest is left to the server and the system."""

_local = Resources()
_private = False
_resolved: dict[tuple[object, ...], Resources] = {}


class InsufficientMemoryError(LocalRecipeError):
    """A job does not fit in an agent's memory budget. The budget is not sent over the network."""


def set_local_resources(resources: Resources, *, private: bool = False) -> None:
    """Override the limits of every recipe in this process. A device's are `private` and are never reported."""
    global _local, _private
    _local, _private = resources, private


def apply_resources(recipe: Recipe, overrides: Resources | None = None) -> None:
    """Set this process's thread count and memory budget for a recipe."""
    import torch

    resources = resolve_resources(recipe, overrides)
    torch.set_num_threads(resources.threads)
    set_memory_budget(resources.memory or None)


def resolve_resources(recipe: Recipe, overrides: Resources | None = None) -> Resources:
    """Return the resources of the agent in this process. They stay the same while the model and limits do."""
    local = overrides or _local
    at_once = local.at_once or count_concurrent_agents(recipe, count_cores())
    key = (recipe.model, recipe.limits, local, at_once)
    if key not in _resolved:
        _resolved[key] = Resources(
            local.threads or choose_threads(recipe, at_once),
            local.memory or choose_memory(recipe, _read_memory_share(recipe, at_once)),
            at_once,
        )
    return _resolved[key]


def collect_resource_metrics(recipe: Recipe) -> dict[str, float]:
    """Return this process's threads, memory budget and peak memory; nothing on a device."""
    if _private:
        return {}
    import torch

    return {
        "resources/threads": float(torch.get_num_threads()),
        "resources/memory_budget": float(resolve_resources(recipe).memory),
        "resources/peak_memory": float(read_peak_memory(chosen_device(recipe.model.device))),
    }


def count_concurrent_agents(recipe: Recipe, cores: int) -> int:
    """Return how many simulated agents can work at once, given enough memory."""
    nodes = -(-recipe.places // recipe.agents_per_node)
    return min(nodes, recipe.limits.at_once or max(1, cores // (recipe.limits.threads or 1)))


def choose_threads(recipe: Recipe, at_once: int) -> int:
    """Return `limits.threads`, at most one per CPU, or else an equal share of the physical cores."""
    if recipe.limits.threads:
        return min(recipe.limits.threads, count_cores())
    shape = read_model_shape(recipe)
    if shape is None or shape.hidden < MIN_THREADED_WIDTH:
        return 1
    # Round down: two threads under contention were 3 to 30 times slower than one.
    share = min(count_cores(), psutil.cpu_count(logical=False) or count_cores()) // at_once
    cap = os.environ.get("OMP_NUM_THREADS", "")
    return max(1, min(share, int(cap)) if cap.isdecimal() else share)


def choose_memory(recipe: Recipe, share: int) -> int:
    """Return the budget of an agent that can have `share` bytes: `limits.memory` if that much is free."""
    wanted = parse_memory(recipe.limits.memory)
    if wanted and wanted <= share:
        return wanted
    # Three significant bits, so that small changes in free memory rarely change the budget.
    usable = int(share * USABLE_MEMORY)
    shift = max(0, usable.bit_length() - 3)
    return max(1, usable >> shift << shift)


def read_model_shape(recipe: Recipe) -> ModelShape | None:
    """Return the shape of the recipe's model without loading it, or None if its configuration is unreadable."""
    model, adapter = recipe.model, recipe.adapter
    metadata = read_model_metadata(model.name, model.revision)
    if metadata is None:
        return None
    try:
        return ModelShape.from_config(
            metadata.config,
            parameters=metadata.parameters,
            dtype=model.dtype,
            quantization=model.quantization,
            adapter_parameters=metadata.estimate_adapter_parameters(
                max(adapter.ranks or [adapter.rank]), adapter.targets
            ),
            device=chosen_device(model.device),
        )
    except (KeyError, TypeError, ValueError):  # loading the model reports a malformed configuration
        return None


def check_local_memory(recipe: Recipe, tokens: int) -> None:
    """Raise InsufficientMemoryError unless one agent alone could train on `tokens` tokens on this machine."""
    if _private:
        budget = resolve_resources(recipe).memory
    elif chosen_device(recipe.model.device) == "cpu":
        budget = choose_memory(recipe, read_free_memory())
    else:  # a launcher must not occupy the accelerator; its agents measure it
        budget = parse_memory(recipe.limits.memory)
    check_budget(recipe, tokens, Resources(memory=budget, at_once=1))


def check_budget(recipe: Recipe, tokens: int, resources: Resources) -> None:
    """Raise InsufficientMemoryError unless a sequence of `tokens` tokens can be trained on within the budget."""
    shape = read_model_shape(recipe)
    if shape is None or not resources.memory:
        return
    try:
        check_fit(shape, tokens, resources.memory)
    except MemoryBudgetError as error:
        if _private and _local.memory:
            source = "`symphony up --memory-limit`, which overrides limits.memory"
        elif resources.memory == parse_memory(recipe.limits.memory):
            source = f"limits.memory = {recipe.limits.memory}"
        elif resources.at_once > 1:
            source = f"the free memory, divided among {resources.at_once} agents; lower limits.at_once"
        else:
            source = "the free memory"
        raise InsufficientMemoryError(
            f"{str(error).rstrip('.')}. The budget comes from {source}",
            "limits.memory: the job does not fit in this device's memory budget; see its logs/agent.log, or try "
            "model.quantization=nf4 or a lower learner.max_new_tokens",
        ) from None


def _read_memory_share(recipe: Recipe, at_once: int) -> int:
    """Return the bytes that this process can occupy. Other local agents may or may not have loaded their model."""
    device = chosen_device(recipe.model.device)
    if device != "cpu":
        import torch

        try:
            if device.startswith("cuda"):
                total = int(torch.cuda.mem_get_info(device)[1])
                return min(read_free_memory(device) + torch.cuda.memory_allocated(device), total // at_once)
            return min(read_free_memory(device), int(psutil.virtual_memory().total) // at_once)
        except (RuntimeError, AssertionError, AttributeError, ValueError):
            pass  # loading the model reports an unusable device
    usage = psutil.Process().memory_info()
    mapped = getattr(usage, "shared", 0)  # mapped files already count as free
    return int(read_free_memory() // at_once + usage.rss - mapped)
