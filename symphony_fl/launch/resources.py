"""Division of this machine's cores, memory and accelerators among the agents of a simulation."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from symphony_fl.build.model_size import estimate_needed_bytes, read_model_shape, uses_autocast
from symphony_fl.build.placement import (
    choose_memory,
    count_workers_per_accelerator,
    place_workers,
    select_accelerators,
)
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import (
    check_budget,
    choose_threads,
    count_concurrent_agents,
    describe_devices,
    get_local_device,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.resources import Resources, parse_memory, read_resources, write_resources
from symphony_fl.launch.processes import can_fork
from symphony_fl.launch.progress import Progress
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.learning.model.free_memory import count_cores, read_free_memory
from symphony_fl.learning.model.hardware import has_fast_bfloat16, is_cpu, probe_hardware
from symphony_fl.learning.model.model_check import chosen_device

_parallel_runs = 1
_memory_per_run = 0


@contextmanager
def share_machine(runs: int) -> Iterator[None]:
    """Give each run that starts within the block 1 / `runs` of the cores and the free memory."""
    global _parallel_runs, _memory_per_run
    _parallel_runs, _memory_per_run = runs, read_free_memory() // runs
    try:
        yield
    finally:
        _parallel_runs, _memory_per_run = 1, 0


def allocate_resources(recipe: Recipe, folder: Path, progress: Progress, *, in_process: bool) -> Resources:
    """Plan and report the agents' threads, memory and devices, write them to `resources.json`, and return them.

    A resumed run keeps its values if the machine can still provide them.
    `folder` is the run directory. `in_process` means a run without Flower's and Ray's processes; see `plan_resources`.
    """
    stored = read_resources(folder)
    resources = plan_resources(recipe, in_process=in_process, stored=stored)
    if stored.threads and (stored.threads, stored.memory) != (resources.threads, resources.memory):
        progress(
            f"warning: this run had {stored.describe()} per agent and continues with {resources.describe()}; "
            "results may differ from an uninterrupted run"
        )
    report_resources(recipe, resources, progress)
    write_resources(folder, resources)
    return resources


def report_resources(recipe: Recipe, resources: Resources, progress: Progress) -> None:
    """Report the plan, with warnings about settings that this machine does not suit."""
    limits = recipe.limits
    if limits.threads > resources.threads:
        progress(f"warning: limits.threads = {limits.threads} exceeds the CPUs; using {resources.threads}")
    if parse_memory(limits.memory) > resources.memory > 0:
        progress(f"warning: limits.memory = {limits.memory} exceeds the free memory per agent")
    if recipe.model.dtype == "bfloat16":
        for device in dict.fromkeys(resources.devices):
            if not (has_fast_bfloat16() if is_cpu(device) else probe_hardware().select(device)[0].bfloat16):
                progress(
                    f"warning: {device} may emulate model.dtype=bfloat16, which is many times slower than float32"
                )
    if recipe.model.autocast and not (uses_autocast(recipe) and is_cpu(get_local_device(recipe, resources))):
        progress(
            "note: model.autocast has no effect; it needs a float32 Llama or Granite on a CPU with fast bfloat16"
        )
    progress(
        f"{describe_devices(recipe, resources)}; {resources.describe()} per agent, {resources.at_once} at once"
    )


def plan_resources(recipe: Recipe, *, in_process: bool, stored: Resources | None = None) -> Resources:
    """Return each simulated agent's threads, memory budget and devices, and the number that work at once.

    Unless `limits.at_once` is set, fewer work at once if memory is short. A resumed run's `stored` values are reused
    where they fit. `in_process` means a run without Flower's and Ray's processes, whose CPU workers may share weights.

    Raises
    ------
    InsufficientMemoryError
        The job does not fit in the resulting budget.
    LocalRecipeError
        This machine lacks `model.device`, or the device does not support the quantization.
    """
    stored = stored or Resources()
    recipe = max(
        recipe.list_cohorts(), key=lambda one: estimate_needed_bytes(one, 1)
    )  # a worker holds one model
    cores = max(1, count_cores() // _parallel_runs)
    threads = stored.threads if stored.threads <= count_cores() and not recipe.limits.threads else 0
    at_once = count_concurrent_agents(recipe, cores)
    if threads and not recipe.limits.at_once:
        at_once = min(at_once, max(1, cores // threads))
    tokens, device = measure_longest_sequence(recipe), recipe.model.device
    if uses_cluster_accelerators(recipe):  # Ray assigns them, and the agents measure them
        workers = min(at_once, count_workers_per_accelerator(recipe) or 1)
        resources = Resources(memory=parse_memory(recipe.limits.memory), at_once=workers)
    elif accelerators := select_accelerators(device):
        if recipe.model.quantization == "nf4" and not any(one.nf4 for one in accelerators):
            raise LocalRecipeError(
                f"model.quantization = 'nf4': bitsandbytes does not run on {accelerators[0].device} here; "
                "upgrade it, or use model.quantization=none or model.device=cpu"
            )
        shares = [replace(one, free=one.free // _parallel_runs) for one in accelerators]
        resources = place_workers(recipe, tokens, shares, stored.memory)
    else:
        at_once, memory = _divide_memory(recipe, tokens, at_once, stored.memory, in_process)
        resources = Resources(0, memory, at_once, ("cpu",) if device == "auto" else ())
    resources = replace(
        resources, threads=threads or choose_threads(recipe, resources.at_once * _parallel_runs)
    )
    check_budget(recipe, tokens, resources)
    return resources


def uses_cluster_accelerators(recipe: Recipe) -> bool:
    """Return whether the agents run on the accelerators of a Ray cluster, which this machine cannot probe."""
    return bool(read_cluster_address()) and not is_cpu(chosen_device(recipe.model.device))


def _divide_memory(recipe: Recipe, tokens: int, most: int, stored: int, in_process: bool) -> tuple[int, int]:
    """Return the most concurrent agents, from 1 to `most`, whose memory needs fit, and each one's budget in bytes.

    `tokens` is the longest sequence, and `stored` a resumed run's budget. With `limits.at_once`, the count is `most`.
    With `in_process`, workers that can be forked share an unquantized model's weights.
    """
    free, shape = _memory_per_run or read_free_memory(), read_model_shape(recipe)
    minimum, wanted = estimate_needed_bytes(recipe, tokens), parse_memory(recipe.limits.memory)
    stored = 0 if wanted else stored
    needed = max(minimum, wanted, stored)
    # Forked workers share the libraries and weights that their template has loaded.
    forked = in_process and can_fork() and recipe.model.quantization == "none" and not recipe.cohorts.models
    shared = min(free, shape.resident_bytes) if shape is not None and forked else 0
    for at_once in range(most, 0, -1):
        share = shared + (free - shared) // at_once
        budget = stored if stored and minimum <= stored <= share else choose_memory(recipe, share)
        if budget >= needed or recipe.limits.at_once:
            break
    return at_once, budget
