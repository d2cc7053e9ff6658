"""Conversion of named arrays to one flat float32 vector, the only form in which adapters are sent or merged.

All agents must flatten identically, so arrays are ordered by name and each envelope carries a digest of the layout.
The vector is phi in eq. 7 and theta in eq. 3 and 4.
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

Vector = NDArray[np.float32]
"""Values of an adapter or of selected coordinates of it: float32 [P] or [k]."""
Indices = NDArray[np.int64]
"""Indices into such a vector: int64 [k], ascending and unique."""

DIGEST_BYTES = 16
"""The length of truncated SHA-256 digests: 128 bits, enough to rule out accidental collisions."""


class LayoutError(ValueError):
    """Arrays do not match their layout. The message names the array."""


@dataclass(frozen=True)
class Layout:
    """The position of each named array in the flat vector.

    Attributes
    ----------
    names : sorted, unique.
    shapes : one per name, in the same order.
    """

    names: tuple[str, ...]
    shapes: tuple[tuple[int, ...], ...]

    def __post_init__(self) -> None:
        if len(self.names) != len(self.shapes):
            raise LayoutError(f"{len(self.names)} names but {len(self.shapes)} shapes")
        if list(self.names) != sorted(set(self.names)):
            raise LayoutError("names must be sorted and unique")

    @cached_property
    def size(self) -> int:
        """P, the number of coordinates of the flat vector."""
        return sum(math.prod(shape) for shape in self.shapes)

    @cached_property
    def digest(self) -> bytes:
        """A 16-byte digest of the names and shapes."""
        text = json.dumps([list(self.names), [list(shape) for shape in self.shapes]])
        return hashlib.sha256(b"symphony-fl/layout\0" + text.encode()).digest()[:DIGEST_BYTES]

    def slices(self) -> dict[str, slice]:
        """Return each array's slice of the flat vector."""
        slices: dict[str, slice] = {}
        start = 0
        for name, shape in zip(self.names, self.shapes, strict=True):
            slices[name] = slice(start, start + math.prod(shape))
            start += math.prod(shape)
        return slices

    def split(self, vector: Vector) -> dict[str, Vector]:
        """Return the named arrays of a flat vector, as views of it."""
        parts = zip(self.slices().items(), self.shapes, strict=True)
        return {name: vector[part].reshape(shape) for (name, part), shape in parts}


def flatten(arrays: Mapping[str, np.ndarray]) -> tuple[Vector, Layout]:
    """Concatenate named floating-point arrays in the order of their sorted names.

    Returns
    -------
    The vector, float32 [P], a fresh copy; and its layout.

    Raises
    ------
    LayoutError
        An array is not of a floating-point type (a silent cast of integers would lose bits).
    """
    names = tuple(sorted(arrays))
    layout = Layout(names, tuple(tuple(arrays[name].shape) for name in names))
    vector = np.empty(layout.size, dtype=np.float32)
    for name, part in layout.slices().items():
        if not np.issubdtype(arrays[name].dtype, np.floating):
            raise LayoutError(f"array {name!r} is {arrays[name].dtype}, expected a floating-point type")
        vector[part] = arrays[name].reshape(-1)
    return vector, layout


def digest(vector: Vector) -> bytes:
    """Return a 16-byte digest of a vector's exact bits, as little-endian float32 on every machine."""
    return hashlib.sha256(np.ascontiguousarray(vector, dtype="<f4").data).digest()[:DIGEST_BYTES]
