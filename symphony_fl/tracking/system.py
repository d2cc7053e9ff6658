"""Metrics of the machine that runs the server, under the names of MLflow's "System metrics" tab."""

from __future__ import annotations

from pathlib import Path

import psutil

PREFIX = "system/"


def measure_system(folder: Path) -> dict[str, float]:
    """Return the CPU use since the thread's last call, the memory in use, and the space on the disk of `folder`."""
    memory = psutil.virtual_memory()
    disk = psutil.disk_usage(str(folder))
    metrics = {
        "cpu_utilization_percentage": psutil.cpu_percent(),
        "system_memory_usage_megabytes": (memory.total - memory.available) / 1e6,
        "system_memory_usage_percentage": memory.percent,
        "disk_usage_percentage": disk.percent,
        "disk_available_megabytes": disk.free / 1e6,
    }
    return {PREFIX + name: float(value) for name, value in metrics.items()}
