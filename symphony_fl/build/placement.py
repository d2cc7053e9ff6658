"""The placement of agents on accelerators, and their memory budgets.

A worker process holds one copy of the base model, which the agents that it serves in turn share. By default each
accelerator that is large enough gets one worker. All workers get the same budget, so that an agent's micro-batches do
not depend on the worker that serves it.
"""

from __future__ import annotations

import os
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path

from filelock import FileLock, Timeout

from symphony_fl.build.model_size import estimate_needed_bytes
from symphony_fl.config.limits import LimitOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.resources import Resources, parse_memory, read_resources
from symphony_fl.learning.model.hardware import Accelerator, is_cpu, probe_hardware

USABLE_MEMORY = 0.9
"""Share of the free memory that automatic budgets divide. The rest is left to the server and the system."""
HOST_BITS, ACCELERATOR_BITS = (
    3,
    5,
)  # significant bits of a budget, so that small changes in free memory rarely alter it

_claims: list[FileLock] = []  # held until the process exits


def choose_memory(recipe: Recipe, share: int, bits: int = HOST_BITS) -> int:
    """Return the memory budget in bytes of an agent with `share` bytes free: `limits.memory` if that fits.

    Otherwise it is `USABLE_MEMORY` of `share`, rounded down to `bits` significant bits.
    """
    wanted = parse_memory(recipe.limits.memory)
    if wanted and wanted <= share:
        return wanted
    usable = int(share * USABLE_MEMORY)
    shift = max(0, usable.bit_length() - bits)
    return max(1, usable >> shift << shift)


def select_accelerators(device: str) -> list[Accelerator]:
    """Return the accelerators that a `model.device` names, the freest first; none for the CPU.

    Raises
    ------
    LocalRecipeError
        This machine lacks the device.
    """
    if is_cpu(device):
        return []
    accelerators = probe_hardware().select(device)
    if not accelerators and device != "auto":
        raise LocalRecipeError(
            f"model.device = {device!r}: {probe_hardware().explain_missing(device)}",
            f"model.device = {device!r}: not usable here; use auto, or start the device with --accelerator",
        )
    return accelerators


def count_workers_per_accelerator(recipe: Recipe) -> int:
    """Return the worker processes per GPU, 1 / `limits.gpu_share` rounded down; 0 if that option has its default."""
    share = recipe.limits.gpu_share
    return 0 if share == LimitOptions().gpu_share else int(1 / share)


def place_workers(recipe: Recipe, tokens: int, accelerators: list[Accelerator], stored: int = 0) -> Resources:
    """Spread worker processes over the accelerators; return their number, devices and common memory budget.

    Accelerators that cannot train a sequence of `tokens` tokens are skipped. If none can, the first is used, and the
    budget may be too small. `stored` is a resumed run's budget in bytes, which is reused if it still fits.
    """
    model = recipe.model
    limits = recipe.limits
    minimum = estimate_needed_bytes(recipe, tokens)
    wanted = parse_memory(limits.memory)
    usable = [
        one
        for one in accelerators
        if choose_memory(recipe, one.free, ACCELERATOR_BITS) >= max(minimum, wanted)
        and (one.bfloat16 or model.dtype != "bfloat16")
        and (one.nf4 or model.quantization != "nf4")
    ] or accelerators[:1]
    nodes = -(-recipe.places // recipe.agents_per_node)
    most = count_workers_per_accelerator(recipe) or limits.at_once or 1
    workers = Counter[Accelerator]()
    for _ in range(min(nodes, limits.at_once or nodes, most * len(usable))):
        has_capacity = [one for one in usable if workers[one] < most]
        workers[max(has_capacity, key=lambda one: one.free // (workers[one] + 1))] += 1
    share = min(one.free // count for one, count in workers.items())
    is_stored_usable = stored and not wanted and minimum <= stored <= share
    return Resources(
        memory=stored if is_stored_usable else choose_memory(recipe, share, ACCELERATOR_BITS),
        at_once=workers.total(),
        devices=tuple(one.device for one in workers.elements()),
    )


def claim_resources(folder: Path) -> Resources:
    """Read a run directory's `resources.json`, and narrow its devices to the one that this worker process claims.

    With several distinct devices, a lock file holds the claim until the process exits.
    """
    resources = read_resources(folder)
    if len(set(resources.devices)) < 2:
        return replace(resources, devices=resources.devices[:1])
    return replace(resources, devices=(_claim_device(folder, resources.devices),))


@cache
def _claim_device(folder: Path, devices: tuple[str, ...]) -> str:
    """Lock the first free worker slot until the process exits, and return its device; if none is free, pick by pid."""
    for index, device in enumerate(devices):
        lock = FileLock(folder / f"worker-{index}.lock", thread_local=False)
        with suppress(Timeout):
            lock.acquire(blocking=False)
            _claims.append(lock)
            return device
    return devices[os.getpid() % len(devices)]  # the worker that this one replaces is still exiting
