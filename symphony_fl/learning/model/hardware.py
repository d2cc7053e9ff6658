"""The accelerators that PyTorch can use on this machine.

A child process asks PyTorch (`hardware_inspection.py`), so that a launcher neither imports it nor holds memory
on an accelerator.
"""

from __future__ import annotations

import ctypes
import json
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

from symphony_fl.environment import PYTHON, build_child_environment

PROBE_SECONDS = 180.0
STALE_SECONDS = 60.0
CPU_INFO = Path("/proc/cpuinfo")

_probed: tuple[float, Hardware] | None = None


@dataclass(frozen=True)
class Accelerator:
    """A usable accelerator. Sizes are in bytes.

    Attributes
    ----------
    device : PyTorch's name, such as "cuda:0".
    bfloat16, nf4 : whether it computes in bfloat16 without emulation, and passes the test of 4-bit gradients.
    unified : whether it shares the host's memory. `free` is then the memory available to the host.
    """

    device: str
    name: str
    total: int
    free: int
    bfloat16: bool = True
    nf4: bool = True
    unified: bool = False

    def describe(self) -> str:
        """Return a phrase such as "cuda:0 (NVIDIA T4, 15.5 of 15.8 GB free)"."""
        memory = f"{self.free / 1e9:.1f} of {self.total / 1e9:.1f} GB{' unified memory' * self.unified} free"
        return f"{self.device} ({self.name}, {memory})"


@dataclass(frozen=True)
class Hardware:
    """The usable accelerators, and the reason why there are no others."""

    accelerators: tuple[Accelerator, ...] = ()
    problem: str = ""

    def select(self, device: str) -> list[Accelerator]:
        """Return the accelerators that a `model.device` names, those with the most free memory first.

        An integrated GPU reports the host's memory but is slow, so it counts only without a discrete one.
        """
        named = [
            one for one in self.accelerators if device in ("auto", one.device, one.device.partition(":")[0])
        ]
        return sorted([one for one in named if not one.unified] or named, key=lambda one: -one.free)

    def explain_missing(self, device: str) -> str:
        """Explain why `select` found nothing, and list the alternatives."""
        usable = ", ".join(["auto", "cpu", *(one.device for one in self.accelerators)])
        return f"not usable here ({self.problem or f'PyTorch has no device {device}'}); use one of {usable}"


def is_cpu(device: str) -> bool:
    """Return whether a PyTorch device name denotes the CPU."""
    return device in ("cpu", "cpu:0")


def has_amx() -> bool:
    """Return whether the CPU has Intel's matrix units for bfloat16."""
    return b"amx_bf16" in _read_cpu_words()


def has_fast_bfloat16() -> bool:
    """Return whether the CPU multiplies bfloat16 much faster than float32. On Intel's, AVX-512 alone does not."""
    return has_amx() or {b"AuthenticAMD", b"avx512_bf16"} <= _read_cpu_words()


def _read_cpu_words() -> set[bytes]:
    """Return the words of Linux's description of the CPU, which include its vendor and its flags."""
    with suppress(OSError):
        return set(CPU_INFO.read_bytes().split())
    return set()


def probe_hardware() -> Hardware:
    """Return this machine's accelerators. The result is cached until `expire_probe` drops it."""
    global _probed
    if _probed is None:
        problem = explain_unusable_build() if "torch" in sys.modules else ""  # saves the child's import
        hardware = Hardware(problem=problem) if problem else _run_probe()
        _probed = time.monotonic(), hardware
    return _probed[1]


def expire_probe() -> None:
    """Drop the cached result of `probe_hardware` if it is older than `STALE_SECONDS`, since free memory changes."""
    global _probed
    if _probed is not None and time.monotonic() - _probed[0] > STALE_SECONDS:
        _probed = None


def explain_unusable_build() -> str:
    """Return why the installed PyTorch can have no accelerator here, or "" if it may. Initializes no device."""
    import torch

    accelerator = torch.accelerator.current_accelerator()
    if accelerator is None:
        fix = "; this machine has an NVIDIA driver, so install a CUDA build" if _has_nvidia_driver() else ""
        return f"PyTorch {version('torch')} is a CPU-only build{fix}"
    is_nvidia = accelerator.type == "cuda" and torch.version.hip is None
    return "this machine has no NVIDIA driver" if is_nvidia and not _has_nvidia_driver() else ""


def _has_nvidia_driver() -> bool:
    """Return whether the library through which CUDA reaches its driver can be loaded."""
    try:
        ctypes.CDLL("libcuda.so.1")
    except OSError:
        return False
    return True


def _run_probe() -> Hardware:
    """List the accelerators in a child process. A crash or timeout is returned as `Hardware.problem`, not raised."""
    try:
        process = subprocess.run(
            [*PYTHON, "-m", "symphony_fl.learning.model.hardware_inspection"],
            env=build_child_environment(),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=PROBE_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Hardware(
            problem=f"PyTorch did not list its devices within {PROBE_SECONDS:g} s; check the driver"
        )
    for line in reversed(process.stdout.splitlines()):  # libraries print there too, and can crash
        with suppress(ValueError, KeyError, TypeError):
            values = json.loads(line)
            return Hardware(tuple(Accelerator(**one) for one in values["accelerators"]), values["problem"])
    cause = (process.stderr.strip().splitlines() or [f"exit status {process.returncode}"])[-1]
    return Hardware(problem=f"PyTorch failed to list its devices: {cause}")
