"""The child process of `hardware.py`: it tests each accelerator and prints the result as JSON."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import asdict, replace

import torch

from symphony_fl.errors import get_first_line
from symphony_fl.learning.model.free_memory import is_unified, read_free_memory, read_total_memory
from symphony_fl.learning.model.hardware import Accelerator, Hardware, explain_unusable_build
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules import quantization


def _inspect_hardware() -> Hardware:
    """Test every accelerator; return the usable ones, with the errors of the others as `problem`."""
    if not torch.accelerator.is_available():
        return Hardware(problem=_explain_absence())
    kind = getattr(torch.accelerator.current_accelerator(), "type", "")
    accelerators = []
    problems = []
    for device in (f"{kind}:{index}" for index in range(torch.accelerator.device_count())):
        try:
            accelerators.append(_inspect_accelerator(device))
        except (RuntimeError, AttributeError) as error:  # full, or too old for this build
            problems.append(f"{device}: {get_first_line(error)}")
    return Hardware(tuple(accelerators), "; ".join(problems))


def _inspect_accelerator(device: str) -> Accelerator:
    """Test a device's float32 and bfloat16 products and read its memory. Raises RuntimeError if it cannot compute.

    `nf4` is left false; `main` tests it later.
    """

    def multiply(dtype: torch.dtype) -> None:
        """Run a small matrix product on the device, and raise RuntimeError if its result is wrong."""
        ones = torch.ones(8, 8, dtype=dtype, device=device)
        if (ones @ ones).sum().item() != 8**3:
            raise RuntimeError(f"a matrix product in {dtype} is wrong")

    multiply(torch.float32)
    module = torch.get_device_module(device)
    bfloat16 = False
    with suppress(RuntimeError, TypeError):
        multiply(torch.bfloat16)
        is_nvidia = device.startswith("cuda") and torch.version.hip is None
        bfloat16 = not is_nvidia or module.get_device_capability(device)[0] >= 8  # older cards emulate it
    name = "Apple GPU" if device.startswith("mps") else module.get_device_name(device)
    total = read_total_memory(device)
    free = read_free_memory(device)
    return Accelerator(device, name, total, free, bfloat16, nf4=False, unified=is_unified(device))


def _explain_absence() -> str:
    """Return the reason why PyTorch has no accelerator here."""
    if torch.backends.mps.is_built():  # type: ignore[no-untyped-call]
        return "Apple's GPU needs Apple silicon and a macOS that this PyTorch supports"
    if problem := explain_unusable_build():
        return problem
    if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1"):
        return "CUDA_VISIBLE_DEVICES hides all GPUs"
    try:
        torch.cuda.init()  # type: ignore[no-untyped-call]
    except (RuntimeError, AssertionError) as error:
        return get_first_line(error)
    return "PyTorch finds no GPU"


def main() -> None:
    """Print the hardware, and again after each passed test of nf4, since bitsandbytes may end the process."""
    hardware = _inspect_hardware()
    print(json.dumps(asdict(hardware)), flush=True)
    accelerators = list(hardware.accelerators)
    for index, accelerator in enumerate(accelerators):
        with suppress(ModelError):
            quantization.probe(torch.device(accelerator.device))
            accelerators[index] = replace(accelerator, nf4=True)
            print(json.dumps(asdict(replace(hardware, accelerators=tuple(accelerators)))), flush=True)


if __name__ == "__main__":
    main()
