"""Run a workload through each contender in a fresh process, so that peak memory is its own."""

from __future__ import annotations

import multiprocessing
import os
import platform
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from dataclasses import asdict, replace
from importlib.metadata import version
from typing import Any

from symphony_fl.benchmarks.step.workloads import Workload
from symphony_fl.learning.model.free_memory import read_peak_memory
from symphony_fl.learning.model.model_check import ModelError, chosen_device

CONTENDERS = ("ours", "modules", "trl")


def compare_contenders(
    workload: Workload, contenders: Sequence[str] = CONTENDERS, log: Callable[[str], object] = print
) -> dict[str, Any]:
    """Time one GRPO step in each implementation (ours, modules, trl), each in a fresh process.

    Returns the `workload`, the costs by name (`contenders`), `cpu_ratio_to_trl` if TRL was measured, and the machine
    (`context`). Raises ValueError for an unknown name, and ModelError if a process dies.
    """
    if unknown := set(contenders) - set(CONTENDERS):
        raise ValueError(f"contender {min(unknown)!r}: must be one of {', '.join(CONTENDERS)}")
    workload = replace(workload, device=chosen_device(workload.device))
    costs = {}
    for index, name in enumerate(contenders, 1):
        log(f"[{index}/{len(contenders)}] {name}: loading, warming up and timing one step")
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            try:
                cost = costs[name] = pool.submit(_measure_contender, name, workload).result()
            except BrokenProcessPool:
                raise ModelError(
                    f"the process of {name!r} died; if memory ran out, lower --prompts or --completion-tokens"
                ) from None
        log(
            f"{name}: {cost['cpu_seconds']:.1f} CPU s (sampling {cost['sampling_cpu_seconds']:.1f}, "
            f"training {cost['training_cpu_seconds']:.1f}), {cost['wall_seconds']:.1f} s wall, "
            f"peak {cost['peak_device_bytes'] / 1e9:.2f} GB"
        )
    return {
        "workload": asdict(workload),
        "contenders": costs,
        "cpu_ratio_to_trl": {
            name: cost["cpu_seconds"] / costs["trl"]["cpu_seconds"]
            for name, cost in costs.items()
            if name != "trl" and "trl" in costs
        },
        "context": {
            "processor": platform.processor() or platform.machine(),
            "cores": os.cpu_count(),
            "load": round(os.getloadavg()[0], 2),
            **{name: version(name) for name in ("torch", "transformers", "peft", "trl")},
        },
    }


def _measure_contender(name: str, workload: Workload) -> dict[str, float]:
    """Time one step of the implementation `name`; return its `StepCost` fields, training CPU time and peak bytes."""
    import torch

    torch.set_num_threads(workload.threads)
    if name == "trl":
        from symphony_fl.benchmarks.step import plain_trl

        cost = plain_trl.measure_step(workload)
    else:
        from symphony_fl.benchmarks.step import ours

        cost = ours.measure_step(workload, plain=name == "ours")
    return asdict(cost) | {
        "training_cpu_seconds": cost.cpu_seconds - cost.sampling_cpu_seconds,
        "peak_rss_bytes": read_peak_memory(),
        "peak_device_bytes": read_peak_memory(workload.device),
    }
