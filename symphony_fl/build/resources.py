"""Resolution of `model.device`, `limits.threads`, `limits.memory` and `limits.at_once` on this machine.

A launcher resolves them once for all simulated agents (`launch/resources.py`). Any other process resolves them when
it first loads a recipe's model. Values given to `set_local_resources` take precedence over the recipe's.
"""

from __future__ import annotations

import logging
import os
from contextlib import suppress
from dataclasses import replace

import psutil

from symphony_fl.build.model_size import (
    describe_precision,
    estimate_needed_bytes,
    propose_settings,
    read_model_shape,
    replace_model_options,
    uses_autocast,
)
from symphony_fl.build.placement import (
    ACCELERATOR_BITS,
    USABLE_MEMORY,
    choose_memory,
    count_workers_per_accelerator,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.resources import Resources, parse_memory
from symphony_fl.learning.model.free_memory import (
    count_cores,
    is_unified,
    read_allocated_memory,
    read_free_memory,
    read_peak_memory,
    read_total_memory,
)
from symphony_fl.learning.model.hardware import Accelerator, expire_probe, is_cpu, probe_hardware
from symphony_fl.learning.model.memory_budget import set_memory_budget
from symphony_fl.learning.model.model_check import chosen_device
from symphony_fl.learning.skills.reward_models import release_classifiers

logger = logging.getLogger(__name__)

MIN_THREADED_WIDTH = 256
"""Narrower models get one thread: their matrix products are too small to split."""

_local = Resources()
_private = False
_cohort = 0
_resolved: dict[tuple[object, ...], Resources] = {}


class InsufficientMemoryError(LocalRecipeError):
    """A job does not fit in an agent's memory budget. The budget is not sent over the network."""


def set_local_resources(resources: Resources, *, private: bool = False) -> None:
    """Set this process's threads, memory budget and devices, which take precedence over those of any recipe.

    `private` marks them as a device owner's, so that no resource metrics are reported.
    """
    global _local, _private
    _local = resources
    _private = private


def apply_resources(recipe: Recipe, overrides: Resources | None = None) -> None:
    """Set this process's thread count and memory budget for a recipe."""
    import torch

    resources = resolve_resources(recipe, overrides)
    torch.set_num_threads(resources.threads)
    set_memory_budget(resources.memory or None)


def resolve_resources(recipe: Recipe, overrides: Resources | None = None) -> Resources:
    """Return this process's threads, memory budget, concurrent agents and device, with automatic values filled in.

    Fields set in `overrides` (default: this process's resources) precede the recipe's. The result is cached, so it
    stays the same while the model and limits do.
    """
    local = overrides or _local
    at_once = local.at_once or count_concurrent_agents(recipe, count_cores())
    key = (recipe.model, recipe.limits, local, at_once)
    if key not in _resolved:
        device = chosen_device(get_local_device(recipe, local))
        _resolved[key] = Resources(
            local.threads or choose_threads(recipe, at_once),
            local.memory or _choose_local_memory(recipe, device, at_once),
            at_once,
            () if device == recipe.model.device == "cpu" else (device,),
        )
    return _resolved[key]


def get_local_device(recipe: Recipe, overrides: Resources | None = None) -> str:
    """Return the first device in `overrides` (default: this process's resources), or `model.device` if it has none."""
    return ((overrides or _local).devices or (recipe.model.device,))[0]


def release_models() -> None:
    """Free this process's models. The next run's budget follows the memory that is free then."""
    from symphony_fl.learning.model import adapters

    adapters.release_models()
    release_classifiers()
    forget_resources()


def switch_cohort(recipe: Recipe) -> None:
    """Free the models if this process last served another cohort, since its memory is planned for one model."""
    global _cohort
    if recipe.cohort != _cohort:
        _cohort = recipe.cohort
        release_models()


def forget_resources() -> None:
    """Drop the cached devices and budgets. Call this only while no model is loaded."""
    expire_probe()
    _resolved.clear()


def plan_serving(recipe: Recipe, owner: Resources) -> Resources:
    """Return the user's resource settings `owner`, with a device on which a finished run's model fits for serving.

    The CPU replaces an accelerator that is absent or too small.

    Raises
    ------
    InsufficientMemoryError
        The model does not fit on the CPU either.
    """
    tokens = recipe.learner.max_new_tokens + 1
    device = get_local_device(recipe, owner)
    if not is_cpu(device):
        accelerators = probe_hardware().select(device) or probe_hardware().select("auto")
        needed = estimate_needed_bytes(recipe, tokens)
        needs_nf4 = recipe.model.quantization == "nf4"
        fitting = [
            one for one in accelerators if needed <= USABLE_MEMORY * one.free and (one.nf4 or not needs_nf4)
        ]
        if accelerators and not fitting:
            logger.warning("%s cannot hold this model; using the CPU", accelerators[0].describe())
        elif not accelerators and device != "auto":
            logger.warning("model.device = %r: %s; using the CPU", device, probe_hardware().problem)
        owner = replace(owner, devices=(fitting[0].device if fitting else "cpu",))
    check_budget(fit_autocast(recipe, owner), tokens, resolve_resources(recipe, owner))
    return owner


def fit_autocast(recipe: Recipe, owner: Resources) -> Recipe:
    """Return the recipe for serving, without `model.autocast` if its copies of the weights exceed the budget."""
    needed = estimate_needed_bytes(recipe, recipe.learner.max_new_tokens + 1)
    if recipe.model.autocast and 0 < resolve_resources(recipe, owner).memory < needed:
        return replace_model_options(recipe, {"autocast": False})
    return recipe


def collect_resource_metrics(recipe: Recipe) -> dict[str, float]:
    """Return `resources/threads`, `resources/memory_budget` and `resources/peak_memory` (bytes) of this process.

    The result is empty on a joined device, whose resources are private, and in a private run.
    """
    if _private or recipe.privacy.epsilon:
        return {}
    import torch

    return {
        "resources/threads": float(torch.get_num_threads()),
        "resources/memory_budget": float(resolve_resources(recipe).memory),
        "resources/peak_memory": float(read_peak_memory(chosen_device(get_local_device(recipe)))),
    }


def count_concurrent_agents(recipe: Recipe, cores: int) -> int:
    """Return how many simulated agents can work at once, given enough memory."""
    nodes = -(-recipe.places // recipe.agents_per_node)
    return min(nodes, recipe.limits.at_once or max(1, cores // (recipe.limits.threads or 1)))


def choose_threads(recipe: Recipe, at_once: int) -> int:
    """Return the PyTorch threads of each of `at_once` concurrent agents: `limits.threads`, at most one per CPU.

    Without that option it is 1 for a narrow or unknown model, and otherwise an equal share of the physical cores,
    capped by `OMP_NUM_THREADS`.
    """
    if recipe.limits.threads:
        return min(recipe.limits.threads, count_cores())
    shape = read_model_shape(recipe)
    if shape is None or shape.hidden < MIN_THREADED_WIDTH:
        return 1
    # Round down: two threads under contention were 3 to 30 times slower than one.
    share = min(count_cores(), psutil.cpu_count(logical=False) or count_cores()) // at_once
    cap = os.environ.get("OMP_NUM_THREADS", "")
    return max(1, min(share, int(cap)) if cap.isdecimal() else share)


def describe_devices(recipe: Recipe, resources: Resources) -> str:
    """Return the model's precision and devices, with the reason if `auto` fell back to the CPU."""
    precision = describe_precision(recipe)
    device = get_local_device(recipe, resources)
    if is_cpu(device):
        reason = probe_hardware().problem if recipe.model.device == "auto" else ""
        if uses_autocast(recipe):
            precision += " with bfloat16 products"
        return f"{precision} on the CPU" + (f", because {reason}" if reason else "")
    used = [one for name in dict.fromkeys(resources.devices) for one in probe_hardware().select(name)[:1]]
    return f"{precision} on {', '.join(one.describe() for one in used) or device}"


def check_local_memory(recipe: Recipe, tokens: int) -> None:
    """Raise InsufficientMemoryError unless one agent alone could train on `tokens` tokens on this machine."""
    if _private:
        resources = resolve_resources(recipe)
    elif is_cpu(device := chosen_device(recipe.model.device)):
        resources = Resources(memory=choose_memory(recipe, read_free_memory()), at_once=1)
    elif accelerators := probe_hardware().select(device):
        budget = choose_memory(recipe, accelerators[0].free, ACCELERATOR_BITS)
        resources = Resources(memory=budget, at_once=1, devices=(accelerators[0].device,))
    else:  # it may belong to a Ray cluster, whose agents measure it
        resources = Resources(memory=parse_memory(recipe.limits.memory), at_once=1)
    check_budget(recipe, tokens, resources)


def check_budget(recipe: Recipe, tokens: int, resources: Resources) -> None:
    """Raise InsufficientMemoryError unless a sequence of `tokens` tokens can be trained on within the budget."""
    shape = read_model_shape(recipe)
    needed = estimate_needed_bytes(recipe, tokens)
    if shape is None or not 0 < resources.memory < needed:
        return
    device = get_local_device(recipe, resources)
    accelerator = None if is_cpu(device) else next(iter(probe_hardware().select(device)), None)
    settings = propose_settings(recipe, tokens, resources.memory, accelerator)
    if accelerator and not settings and not _private:
        settings = propose_settings(
            recipe, tokens, choose_memory(recipe, read_free_memory()), None, device="cpu"
        )
    if resources.memory == parse_memory(recipe.limits.memory) and not (_private and _local.memory):
        settings.append(f"limits.memory={needed / 1e9 + 0.05:.1f}GB, if that much is free")
    if settings:
        fix = f"It fits with {' or '.join(settings)}"
    elif shape.resident_bytes < resources.memory:
        fix = "Shorten the prompts or learner.max_new_tokens"
    else:
        fix = "`symphony doctor` lists the model sizes that fit this machine"
    raise InsufficientMemoryError(
        f"model.name = {recipe.model.name!r}: needs about {needed / 1e9:.2f} GB per agent for a sequence of "
        f"{tokens:,} tokens ({shape.resident_bytes / 1e9:.2f} GB for the model, adapter and runtime), but the budget "
        f"is {resources.memory / 1e9:.2f} GB. The budget comes from {_explain_budget(recipe, resources, accelerator)}. "
        f"{fix}",
        "limits.memory: the job does not fit in this device's memory budget; see its logs/agent.log, or try "
        "model.dtype=bfloat16, model.quantization=nf4 or a lower learner.max_new_tokens",
    )


def _explain_budget(recipe: Recipe, resources: Resources, accelerator: Accelerator | None) -> str:
    """Return a phrase that names the source of the memory budget: a flag, `limits.memory` or the free memory."""
    if _private and _local.memory:
        return "`symphony up --memory-limit`, which overrides limits.memory"
    if resources.memory == parse_memory(recipe.limits.memory):
        return f"limits.memory = {recipe.limits.memory}"
    source = f"the free memory of {accelerator.describe()}" if accelerator else "the free memory"
    if resources.at_once <= max(1, len(set(resources.devices))):
        return source
    fix = "raise limits.gpu_share" if count_workers_per_accelerator(recipe) else "lower limits.at_once"
    return f"{source}, divided among {resources.at_once} agents; {fix}"


def _choose_local_memory(recipe: Recipe, device: str, at_once: int) -> int:
    """Return this process's memory budget in bytes, as one of `at_once` agents that share the torch `device`.

    Its own allocations count as available. The other agents may or may not have loaded their model.
    """
    if not is_cpu(device):
        # Loading the model reports an unusable device.
        with suppress(RuntimeError, AssertionError, AttributeError, ValueError):
            free = read_free_memory(device)
            allocated = read_allocated_memory(device)
            share = (
                free // at_once + allocated
                if is_unified(device)
                else min(free + allocated, read_total_memory(device) // at_once)
            )
            return choose_memory(recipe, share, ACCELERATOR_BITS)
    usage = psutil.Process().memory_info()
    mapped = getattr(usage, "shared", 0)  # mapped files already count as free
    return choose_memory(recipe, int(read_free_memory() // at_once + usage.rss - mapped))
