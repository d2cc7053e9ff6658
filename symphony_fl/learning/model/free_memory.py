"""Free memory and usable cores, within the limits of this process's container. Imports torch only for accelerators."""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from symphony_fl.learning.model.hardware import is_cpu

_ROOT = Path("/")
# Limit file, usage file and prefix of the page cache's counters, for cgroup v2 and v1.
_MEMORY_FILES = (
    ("memory.max", "memory.current", ""),
    ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_"),
)


def read_free_memory(device: str = "cpu") -> int:
    """Return the bytes that this process can still allocate on a torch device."""
    host = max(0, min([int(psutil.virtual_memory().available), *read_cgroup_memory()]))
    if is_cpu(device):
        return host
    import torch

    if device.startswith("mps"):
        return max(0, min(host, torch.mps.recommended_max_memory() - read_allocated_memory(device)))
    module = torch.get_device_module(device)
    # A Jetson's driver counts the page cache as used.
    free = host if is_unified(device) else module.mem_get_info(device)[0]
    return int(free + module.memory_reserved(device) - module.memory_allocated(device))


def read_total_memory(device: str) -> int:
    """Return the size of an accelerator's memory in bytes."""
    import torch

    if is_unified(device):
        return int(psutil.virtual_memory().total)
    return int(torch.get_device_module(device).mem_get_info(device)[1])


def read_allocated_memory(device: str) -> int:
    """Return the bytes of this process's tensors on an accelerator."""
    import torch

    if device.startswith("mps"):
        return torch.mps.current_allocated_memory()
    return int(torch.get_device_module(device).memory_allocated(device))


def is_unified(device: str) -> bool:
    """Return whether an accelerator shares the host's memory, as in a Mac or a Jetson."""
    import torch

    return device.startswith("mps") or bool(
        getattr(torch.get_device_module(device).get_device_properties(device), "is_integrated", False)
    )


def read_peak_memory(device: str = "cpu") -> int:
    """Return this process's peak allocation on an accelerator, or else its peak resident size, in bytes."""
    if not is_cpu(device):
        import torch

        if device.startswith("mps"):  # it records no peak, but keeps freed blocks
            return torch.mps.driver_allocated_memory()
        if read_peak := getattr(torch.get_device_module(device), "max_memory_reserved", None):
            return int(read_peak(device))
    with suppress(OSError, IndexError):  # on Linux, ru_maxrss includes the peak of the process before exec
        return int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) * 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def count_cores() -> int:
    """Return the number of CPUs that the affinity mask and the cgroup quota allow."""
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min([allowed, *read_cgroup_cores()]))


def read_cgroup_memory(root: Path = _ROOT) -> Iterator[int]:
    """Yield the bytes left under each enclosing cgroup's limit. The page cache counts as free."""
    for folder in _list_cgroups("memory", root):
        for limit, usage, prefix in _MEMORY_FILES:
            with suppress(OSError, ValueError):  # the other cgroup version, or "max"
                left = int((folder / limit).read_text()) - int((folder / usage).read_text())
                counters = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
                yield left + sum(
                    int(counters.get(prefix + name, 0)) for name in ("active_file", "inactive_file")
                )


def read_cgroup_cores(root: Path = _ROOT) -> Iterator[int]:
    """Yield the CPU quota of each enclosing cgroup, rounded down to whole cores."""
    for folder in _list_cgroups("cpu", root):
        for names in (["cpu.max"], ["cpu.cfs_quota_us", "cpu.cfs_period_us"]):
            with suppress(OSError, ValueError):  # the other cgroup version, or "max"
                quota, period = (int(word) for name in names for word in (folder / name).read_text().split())
                if quota > 0:
                    yield quota // period


def _list_cgroups(controller: str, root: Path) -> Iterator[Path]:
    """Yield this process's cgroup and its ancestors. A container sees its own cgroup at the mount point."""
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, name = line.split(":", 2)
        if not controllers or controller in controllers.split(","):
            mount = root / "sys/fs/cgroup" / (controller if controllers else "")
            path = Path(name.lstrip("/"))
            yield from (mount / part for part in (path, *path.parents))
