"""An ArrayRecord as a float32 vector of weights, and buffers that are averaged densely.

A sparse step can make a running variance negative, and float32 cannot hold every integer. Buffers therefore travel
exactly, and are only ever replaced by a weighted mean.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from fnmatch import fnmatchcase
from itertools import pairwise
from typing import Annotated, NamedTuple

import numpy as np
from flwr.app import Array, ArrayRecord
from pydantic import Field, NonNegativeInt

from symphony_fl.exchange.flat import Layout, Vector
from symphony_fl.flower.errors import GossipError

STATISTICS = ("*running_mean*", "*running_var*", "*moving_mean*", "*moving_var*", "*batch_stats*")


class ArraySpec(NamedTuple):
    """One array of the model."""

    name: str
    shape: tuple[NonNegativeInt, ...]
    dtype: Annotated[str, Field(pattern=r"^(bool|u?int(8|16|32|64)|float(16|32|64))$")]
    is_buffer: bool


class Model(NamedTuple):
    """Weights float32 [P], and the buffers' little-endian bytes."""

    weights: Vector
    buffers: bytes


def describe_arrays(record: ArrayRecord, patterns: Sequence[str]) -> list[ArraySpec]:
    """Return each array's name, shape and dtype, and whether it is a buffer, which is averaged without compression.

    Buffers are the non-float arrays, BatchNorm statistics and matches of the glob ``patterns``. Raises GossipError for
    an unmatched pattern, an unsupported dtype or a model without weights.
    """
    arrays = {name: array.numpy() for name, array in record.items()}
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in arrays):
            raise GossipError(
                f"buffers: {pattern!r} matches no array; the first names are {list(arrays)[:5]}"
            )
    buffers = set()
    for name, array in arrays.items():
        if array.dtype.kind not in "biuf":
            raise GossipError(f"initial_arrays[{name!r}] is {array.dtype}; use floats, integers or booleans")
        if array.dtype.kind != "f" or any(fnmatchcase(name, pattern) for pattern in (*STATISTICS, *patterns)):
            buffers.add(name)
    # A list of arrays has no names. There, a variance is a positive vector that follows its mean.
    for (previous, mean), (name, array) in pairwise(arrays.items()):
        if name.isdigit() and array.ndim == 1 and array.shape == mean.shape and (array > 0).all():
            buffers |= {previous, name}
    if not any(array.size for name, array in arrays.items() if name not in buffers):
        raise GossipError("initial_arrays has no floating-point weights; pass the model's initial parameters")
    return [ArraySpec(name, array.shape, array.dtype.name, name in buffers) for name, array in arrays.items()]


class ModelFormat:
    """Conversions between the app's arrays and a `Model`."""

    def __init__(self, specs: Sequence[ArraySpec]) -> None:
        self.specs = list(specs)
        weights = sorted(spec for spec in specs if not spec.is_buffer)
        self.layout = Layout(tuple(spec.name for spec in weights), tuple(spec.shape for spec in weights))
        self._buffers = [(spec, np.dtype(spec.dtype).newbyteorder("<")) for spec in specs if spec.is_buffer]
        self.buffer_bytes = sum(math.prod(spec.shape) * dtype.itemsize for spec, dtype in self._buffers)
        self.nbytes = 4 * self.layout.size + self.buffer_bytes

    def read_record(self, record: ArrayRecord) -> Model:
        """Flatten the app's arrays into a float32 weight vector and buffer bytes.

        Raises GossipError if names or shapes differ from the initial arrays, or a value is not finite or out of range.
        """
        names = {spec.name for spec in self.specs}
        if set(record) != names:
            raise GossipError(
                f"the arrays differ from initial_arrays: missing {sorted(names - set(record))[:3]}, "
                f"unexpected {sorted(set(record) - names)[:3]}; use the same model on the server and the clients"
            )
        arrays = {}
        weights = np.empty(self.layout.size, np.float32)
        parts = self.layout.slices()
        for name, shape, _, is_buffer in self.specs:
            arrays[name] = record[name].numpy()
            if arrays[name].shape != shape:
                raise GossipError(
                    f"shape mismatch: array {name!r} is {arrays[name].shape}, but {shape} in initial_arrays; "
                    "use the same model on the server and the clients"
                )
            if not np.isfinite(arrays[name]).all():
                raise GossipError(
                    f"array {name!r} contains NaN or infinity; check the data and the learning rate"
                )
            if not is_buffer:
                weights[parts[name]] = arrays.pop(name).reshape(-1)
        for spec, dtype in self._buffers:
            if dtype.kind != "f" and not np.array_equal(arrays[spec.name].astype(dtype), arrays[spec.name]):
                raise GossipError(
                    f"array {spec.name!r} does not fit {spec.dtype}; make it a float in initial_arrays"
                )
        return Model(
            weights, b"".join(arrays[spec.name].astype(dtype).tobytes() for spec, dtype in self._buffers)
        )

    def build_record(self, model: Model, *, exact: bool = False) -> ArrayRecord:
        """Convert a model to the app's arrays, in their original order, shapes and dtypes.

        ``exact`` keeps float16 weights in float32.
        """
        flat = self.layout.split(model.weights)
        flat |= self.read_buffers(model.buffers)
        record = ArrayRecord()
        for name, shape, dtype, is_buffer in self.specs:
            dtype = "float32" if exact and not is_buffer and dtype == "float16" else dtype
            record[name] = Array(flat[name].reshape(shape).astype(dtype, copy=False))
        return record

    def read_bytes(self, data: bytes) -> Model:
        """Parse a serialized model, float32 weights and then buffers. Raises GossipError for a bad size or value."""
        if len(data) != self.nbytes:
            raise GossipError(f"the model has {len(data)} bytes, expected {self.nbytes}")
        model = Model(np.frombuffer(data, "<f4", self.layout.size), data[4 * self.layout.size :])
        if not np.isfinite(model.weights).all():
            raise GossipError("the model contains NaN or infinity")
        self.read_buffers(model.buffers)
        return model

    def read_buffers(self, data: bytes) -> dict[str, np.ndarray]:
        """Split the bytes of `Model.buffers` into flat array views by name. Raises GossipError for NaN or infinity."""
        arrays = {}
        offset = 0
        for spec, dtype in self._buffers:
            array = arrays[spec.name] = np.frombuffer(data, dtype, math.prod(spec.shape), offset)
            offset += array.nbytes
            if not np.isfinite(array).all():
                raise GossipError(f"buffer {spec.name!r} contains NaN or infinity")
        return arrays

    def average_buffers(self, buffers: Sequence[bytes], weights: Sequence[float]) -> bytes:
        """Return the weighted mean of clients' buffer bytes. Integers are rounded, and unanimous values stay exact."""
        clients = [self.read_buffers(data) for data in buffers]
        parts = []
        for spec, dtype in self._buffers:
            values = np.stack([client[spec.name] for client in clients])
            differs = (values != values[0]).any(axis=0)
            result = values[0].copy()
            mean = np.asarray(weights) / sum(weights) @ values[:, differs]
            result[differs] = mean if dtype.kind == "f" else np.rint(mean)
            parts.append(result.astype(dtype).tobytes())
        return b"".join(parts)
