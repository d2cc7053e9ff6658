"""Division of this machine's cores and memory among the agents of a simulation."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import (
    check_budget,
    choose_memory,
    choose_threads,
    count_concurrent_agents,
    read_model_shape,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.resources import Resources, parse_memory, read_resources, write_resources
from symphony_fl.launch.progress import Progress
from symphony_fl.learning.model.free_memory import count_cores, read_free_memory
from symphony_fl.learning.model.memory_budget import estimate_minimum_bytes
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
    """Write the run's `resources.json`. A resumed run keeps its values if the machine can still provide them."""
    stored = read_resources(folder)
    resources = plan_resources(recipe, in_process=in_process, stored=stored)
    limits = recipe.limits
    if stored.threads and (stored.threads, stored.memory) != (resources.threads, resources.memory):
        progress(
            f"warning: this run had {stored.describe()} per agent and continues with {resources.describe()}; "
            "results may differ from an uninterrupted run"
        )
    if limits.threads > resources.threads:
        progress(f"warning: limits.threads = {limits.threads} exceeds the CPUs; using {resources.threads}")
    if parse_memory(limits.memory) > resources.memory > 0:
        progress(f"warning: limits.memory = {limits.memory} exceeds the free memory per agent")
    progress(f"{resources.describe()} per agent, {resources.at_once} at once")
    write_resources(folder, resources)
    return resources


def plan_resources(recipe: Recipe, *, in_process: bool, stored: Resources | None = None) -> Resources:
    """Divide the machine. Unless `limits.at_once` is set, fewer agents work at once if memory is short.

    Raises
    ------
    InsufficientMemoryError
        The job does not fit in the resulting budget.
    """
    stored = stored or Resources()
    cores = max(1, count_cores() // _parallel_runs)
    threads = stored.threads if stored.threads <= count_cores() and not recipe.limits.threads else 0
    at_once = count_concurrent_agents(recipe, cores)
    if threads and not recipe.limits.at_once:
        at_once = min(at_once, max(1, cores // threads))
    tokens, device = measure_longest_sequence(recipe), chosen_device(recipe.model.device)
    if device == "cpu":
        at_once, memory = _divide_memory(recipe, tokens, at_once, stored.memory, in_process)
    else:  # the agents measure their accelerator
        memory = parse_memory(recipe.limits.memory)
    resources = Resources(threads or choose_threads(recipe, at_once * _parallel_runs), memory, at_once)
    if device.startswith("cuda") and not in_process:
        # Flower schedules by GPU share, possibly on several GPUs. This many agents divide one GPU's memory.
        resources = Resources(resources.threads, memory, min(at_once, int(1 / recipe.limits.gpu_share)))
    check_budget(recipe, tokens, resources)
    return resources


def _divide_memory(recipe: Recipe, tokens: int, most: int, stored: int, in_process: bool) -> tuple[int, int]:
    """Return the number of concurrent agents, at most `most`, and the budget of each."""
    free, shape = _memory_per_run or read_free_memory(), read_model_shape(recipe)
    minimum = 0 if shape is None else estimate_minimum_bytes(shape, tokens)
    wanted = parse_memory(recipe.limits.memory)
    stored = 0 if wanted else stored
    needed = max(minimum, wanted, stored)
    # Forked workers share the libraries and weights that their template has loaded.
    forked = in_process and sys.platform == "linux" and recipe.model.quantization == "none"
    shared = min(free, shape.resident_bytes) if shape is not None and forked else 0
    for at_once in range(most, 0, -1):
        share = shared + (free - shared) // at_once
        budget = stored if stored and minimum <= stored <= share else choose_memory(recipe, share)
        if budget >= needed or recipe.limits.at_once:
            break
    return at_once, budget
