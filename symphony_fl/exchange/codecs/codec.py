"""Value codecs with 32, 16, 8, 4, 2 or 1 bits per value, each with a stated error bound.

Every codec maps any k float32 values to exactly `nbytes(k)` bytes, so a receiver knows the size before it
decompresses. The sender also computes `decode(encode(x))`, which lets merge rules add the rounding error to their
error feedback. The scaled codecs store one scale per block as bfloat16, which has float32's range. The encoded bytes
are then compressed with zstandard if that makes them smaller (`envelope.py`).
"""

from __future__ import annotations

from typing import Protocol

import numpy as np

from symphony_fl.exchange.codecs.floats import BFloat16, CodingError, Float16, Float32
from symphony_fl.exchange.codecs.quantised import BLOCK, Int2, Int4, Int8, Sign
from symphony_fl.exchange.flat import Vector


class Codec(Protocol):
    """A codec for update values. `name` is its short name, `bits` its width per value without scales."""

    name: str
    bits: int

    def nbytes(self, count: int) -> int:
        """Return the encoded size of `count` values in bytes, before zstandard compression."""
        ...

    def encode(self, values: Vector, rng: np.random.Generator | None = None) -> bytes:
        """Encode float32 [k], k >= 1.

        Parameters
        ----------
        values : finite.
        rng : rounds stochastically (without bias) where the codec can; None rounds to the nearest.

        Raises
        ------
        CodingError
            A value is not finite or beyond the codec's range.
        """
        ...

    def decode(self, data: bytes, count: int) -> Vector:
        """Decode to float32 [count]. Raises CodingError for a wrong length or an invalid encoding.

        The result can contain non-finite values; the caller must check.
        """
        ...

    def bound(self, values: Vector) -> Vector:
        """Return an upper bound of |decode(encode(values)) - values| for rounding to the nearest, float32 [k]."""
        ...


CODECS: dict[str, type[Codec]] = {
    "float32": Float32,
    "bfloat16": BFloat16,
    "float16": Float16,
    "int8": Int8,
    "int4": Int4,
    "int2": Int2,
    "sign": Sign,
}
"""Value codecs by name."""


def build_codec(name: str, block: int = BLOCK) -> Codec:
    """Build a codec by name. Codecs without scales ignore `block`.

    Raises
    ------
    CodingError
        Unknown name or block below 1.
    """
    if name not in CODECS:
        raise CodingError(f"coding={name!r}: must be one of {', '.join(CODECS)}")
    scaled: dict[str, type[Int8] | type[Int4] | type[Int2] | type[Sign]] = {
        "int8": Int8,
        "int4": Int4,
        "int2": Int2,
        "sign": Sign,
    }
    return scaled[name](block) if name in scaled else CODECS[name]()
