"""A simulated accelerator, torch.device("sim"), that computes on the CPU and enforces a GPU's rules.

It rejects operations on mixed devices, CPU generators and float64, which Apple's MPS lacks, and counts the reads that
would wait for a GPU. It covers no real kernel and no out-of-memory error. The backend uses an experimental API and
changes the whole process: put this folder on PYTHONPATH of a new one, and `sitecustomize.py` registers it.
"""

import ctypes
import os
import sys
from collections import Counter
from functools import cache, partial
from types import SimpleNamespace

import torch
from torch.utils import backend_registration as registration

aten, DEVICE = torch.ops.aten, None
TOTAL_BYTES = 12 << 30
ops, syncs, uploads = Counter(), Counter(), Counter()
_pointer = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_char_p)(
    ("PyCapsule_GetPointer", ctypes.pythonapi)
)
_CPU = torch._C.DispatchKeySet(torch._C.DispatchKey.CPU)
_METADATA = {
    "as_strided",
    "view",
    "_reshape_alias",
    "unfold",
    "set_",
    "view_as_real",
    "view_as_complex",
    "is_set_to",
}
_SEQUENCES = (tuple, list)
_INDEXING = {"index", "index_put_", "_index_put_impl_", "index_put"}
_DYNAMIC = {
    "_local_scalar_dense",
    "equal",
    "nonzero",
    "_unique2",
    "unique_dim",
    "unique_consecutive",
    "masked_select",
    "bincount",
}


def _alias(tensor, kind):
    """The same memory under another DLPack device type: 1 is the CPU, 12 PrivateUse1."""
    capsule = torch._C._to_dlpack(tensor)
    (ctypes.c_int32 * 2).from_address(_pointer(capsule, b"dltensor") + 8)[:] = kind, 0
    return torch._C._from_dlpack(capsule)


def _site():
    frame, library = sys._getframe(2), ""
    while frame:
        name = frame.f_code.co_filename
        if "/symphony_fl/" in name or "/clients/" in name:
            return f"{name.rsplit('/', 1)[1]}:{frame.f_lineno}{library}"
        if not library and ("/transformers/" in name or "/peft/" in name):
            library = f" > {name.rsplit('/', 1)[1]}:{frame.f_lineno}"
        frame = frame.f_back
    return "?"


def _on(value):
    return isinstance(value, torch.Tensor) and not (value.is_cpu or value.is_meta)


def _map(convert, value):
    """As torch's `tree_map`, which would take longer than most kernels."""
    if isinstance(value, _SEQUENCES):
        return type(value)([_map(convert, item) for item in value])
    if isinstance(value, dict):
        return {key: _map(convert, item) for key, item in value.items()}
    return convert(value)


def _has_host_tensor(value):
    if isinstance(value, _SEQUENCES):
        return any(map(_has_host_tensor, value))
    return isinstance(value, torch.Tensor) and not _on(value) and value.dim() > 0


@cache
def _describe(op):
    """An operator's short and full name, and which of its arguments are tensors."""
    return op._schema.name[6:], op.name(), [str(one.type) == "Tensor" for one in op._schema.arguments]


def _kernel(op, *args, **kwargs):
    name, full_name, takes_tensor = _describe(op)
    ops[full_name] += 1
    if name in _METADATA:
        return op.redispatch(_CPU, *args, **kwargs)
    if name == "resize_":
        return (
            args[0].set_(torch.empty(args[1], dtype=args[0].dtype, device=DEVICE))
            if list(args[0].shape) != list(args[1])
            else args[0]
        )
    if name == "_copy_from":
        source, target = args[:2]
        if _on(source) != _on(target):
            (syncs if _on(source) else uploads)[_site()] += 1
        (_alias(target, 1) if _on(target) else target).copy_(_alias(source, 1) if _on(source) else source)
        return target
    checked = (args[0], *args[2:]) if name in _INDEXING and _on(args[0]) else args
    if _has_host_tensor((*checked, *kwargs.values())):
        raise RuntimeError(f"Expected all tensors to be on the same device, but found sim and cpu in {op}")
    if kwargs.get("generator") is not None:
        raise RuntimeError(f"Expected a 'sim' device type for generator but found 'cpu' in {op}")
    masked = name in _INDEXING and any(_on(t) and t.dtype == torch.bool for t in args[1])
    if name in _DYNAMIC or masked or op is aten.repeat_interleave.Tensor:
        syncs[_site()] += 1
    elif name in _INDEXING and any(t is not None and not _on(t) for t in args[1]):
        uploads[_site()] += 1
    given = {}

    def down(value):
        if _on(value):
            host = _alias(value, 1)
            given[id(host)] = value, host
            return host
        return torch.device("cpu") if isinstance(value, torch.device) else value

    def up(value):
        if not isinstance(value, torch.Tensor):
            return value
        if value.dtype == torch.float64:
            raise TypeError(f"float64 on the device in {op}")
        return given[id(value)][0] if id(value) in given else _alias(value, 12)

    for key, value in kwargs.items():  # out= of size 0, which the kernel would resize
        if _on(value) and not value.numel():
            kwargs[key] = host = torch.empty(0, dtype=value.dtype)
            given[id(host)] = value, host
    if any(
        is_tensor and type(value) in (int, float, bool)
        for value, is_tensor in zip(args, takes_tensor, strict=False)
    ):
        op = op.overloadpacket  # Python numbers arrive unwrapped
    result = op(*_map(down, args), **_map(down, kwargs))
    for value, host in given.values():
        if value.shape != host.shape:
            value.set_(_alias(host, 12))
    return _map(up, result)


class _Module(registration._DummyBackendModule):
    def get_rng_state(self, device=None):
        return torch.get_rng_state()

    def set_rng_state(self, state, device=None):
        torch.set_rng_state(state)

    def get_amp_supported_dtype(self):
        return [torch.float16, torch.bfloat16]

    def synchronize(self, device=None):
        pass

    def empty_cache(self):
        pass

    def get_device_name(self, device):
        return "simulated"

    def get_device_properties(self, device):
        return SimpleNamespace(is_integrated=False)

    def mem_get_info(self, device):
        return TOTAL_BYTES, TOTAL_BYTES

    def memory_allocated(self, device):
        return 0

    memory_reserved = memory_allocated


registration._setup_privateuseone_for_python_backend("sim", _Module())
DEVICE = torch.device("sim", 0)
os.environ["TORCH_COMPILE_DISABLE"] = "1"  # bitsandbytes would compile its fallback kernels
torch.accelerator.empty_cache = _Module().empty_cache  # the backend has no caching allocator
torch.autograd.set_multithreading_enabled(False)
_fallback, _aten = torch.library.Library("_", "IMPL"), torch.library.Library("aten", "IMPL")
_fallback.fallback(_kernel, "PrivateUse1")
for _name in torch._C._dispatch_get_all_op_names():  # with a CPU kernel of their own: do not decompose them
    _has = partial(torch._C._dispatch_has_kernel_for_dispatch_key, _name)
    if _name.startswith("aten::") and _has("CPU") and _has("CompositeExplicitAutogradNonFunctional"):
        _base, _, _overload = _name[6:].partition(".")
        _op = getattr(getattr(aten, _base), _overload or "default")
        _aten.impl(_op, lambda *a, _op=_op, **k: _kernel(_op, *a, **k), "PrivateUse1")
# As between the CPU and CUDA, `parameter.data = ...` may change the device, so Module.to keeps tied weights tied.
for _key in ("PrivateUse1", "AutogradPrivateUse1"):
    _aten.impl("_has_compatible_shallow_copy_type", lambda one, other: True, _key)
