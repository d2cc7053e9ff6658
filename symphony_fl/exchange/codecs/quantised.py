"""Block-scaled codecs: 8, 4, 2 or 1 bits per value, and one bfloat16 scale per block.

Layout: the scales of all blocks, then the codes of all values, the first value in the highest bits; padding bits are
zero. A value is its level times its block's scale. Long vectors are encoded in chunks, so that intermediate arrays
stay small and in the CPU cache.
"""

from __future__ import annotations

from abc import ABC, abstractmethod

import numpy as np

from symphony_fl.exchange.codecs.floats import CodingError, NotFiniteError, finite, sized

BLOCK = 1024
"""The default number of values that share one scale."""
_CHUNK_SIZE = 1 << 15
"""The approximate number of values encoded at once."""
_INT4_PAIRS = (np.stack(np.divmod(np.arange(256), 16), axis=1) - 8).astype(np.float32).view(np.uint64).ravel()
"""The two float32 levels of each byte, as one word."""


class _Scaled(ABC):
    """Base class of codecs with one scale per `block` values."""

    name: str
    bits: int

    def __init__(self, block: int = BLOCK) -> None:
        if block < 1:
            raise CodingError(f"block={block}: must be at least 1")
        self.block = block
        # Chunks end on both a block and a byte boundary.
        self._chunk_size = 8 * block * max(1, _CHUNK_SIZE // (8 * block))

    def blocks(self, count: int) -> int:
        """Return the number of blocks, and so of scales, that `count` values need."""
        return -(-count // self.block)

    def nbytes(self, count: int) -> int:
        """Return the size in bytes of `count` encoded values: two per block for its scale, plus the packed codes."""
        return 2 * self.blocks(count) + (count * self.bits + 7) // 8

    def encode(self, values: np.ndarray, rng: np.random.Generator | None = None) -> bytes:
        """Encode finite float32 [k] as all scales, then all codes. With `rng`, int8 and int4 round stochastically."""
        checked = finite(values)
        chunks = [
            self._encode_chunk(checked[start : start + self._chunk_size], rng)
            for start in range(0, checked.size, self._chunk_size)
        ]
        return b"".join([scales.tobytes() for scales, _ in chunks] + [codes.tobytes() for _, codes in chunks])

    def decode(self, data: bytes, count: int) -> np.ndarray:
        scales = self._read_scales(sized(data, self.nbytes(count)), count)
        codes = np.frombuffer(data, dtype=np.uint8, offset=2 * scales.size)
        values = np.empty(count, dtype=np.float32)
        for start in range(0, count, self._chunk_size):
            stop = min(start + self._chunk_size, count)
            levels = self._decode_levels(
                codes[start * self.bits // 8 : (stop * self.bits + 7) // 8], stop - start
            )
            spread = np.repeat(scales[start // self.block : self.blocks(stop)], self.block)[: stop - start]
            try:
                with np.errstate(over="raise"):
                    np.multiply(levels, spread, out=values[start:stop])
            except FloatingPointError:
                raise NotFiniteError("a scaled value exceeds float32") from None
        return values

    @abstractmethod
    def _encode_chunk(
        self, values: np.ndarray, rng: np.random.Generator | None
    ) -> tuple[np.ndarray, np.ndarray]:
        """Return the bfloat16 scales, <u2 [blocks], and the packed codes, uint8."""

    @abstractmethod
    def _decode_levels(self, codes: np.ndarray, count: int) -> np.ndarray:
        """Unpack codes to levels, float32 [count]. Raises CodingError for an invalid code."""

    def _split_blocks(self, values: np.ndarray) -> np.ndarray:
        """Reshape to float32 [blocks, block], padding with zeros."""
        rows = np.zeros(self.blocks(values.size) * self.block, dtype=np.float32)
        rows[: values.size] = values
        return rows.reshape(-1, self.block)

    def _count_per_block(self, count: int) -> np.ndarray:
        """Return the number of values in each block, int64 [blocks]."""
        sizes = np.full(self.blocks(count), self.block, dtype=np.int64)
        sizes[-1] = count - (sizes.size - 1) * self.block
        return sizes

    def _expand_scales(self, scales: np.ndarray, count: int) -> np.ndarray:
        """Repeat each block's scale for all of its values, giving [count]."""
        return np.repeat(scales, self.block)[:count]

    def _read_scales(self, data: bytes, count: int) -> np.ndarray:
        """Read the scales at the start of an encoding, float32 [blocks]."""
        halves = np.frombuffer(data, dtype="<u2", count=self.blocks(count))
        if np.any(halves & 0x8000):
            raise CodingError("a scale is negative")
        if np.any((halves & 0x7F80) == 0x7F80):
            raise NotFiniteError("a scale is not finite")
        return (halves.astype(np.uint32) << np.uint32(16)).view(np.float32)


class _MaxScaled(_Scaled):
    """Integers -L .. L times max|x| / L of the block: error at most half a step, `scale / 2`."""

    levels: int

    def _quantise(self, values: np.ndarray, rng: np.random.Generator | None) -> tuple[np.ndarray, np.ndarray]:
        """Return the scales, <u2 [blocks], and the integer levels, int8 [k]."""
        rows = self._split_blocks(values)
        scales, halves = _round_up(np.abs(rows).max(axis=1) / np.float32(self.levels))
        rows /= np.where(scales > 0, scales, np.float32(1))[:, None]
        rounded = np.rint(rows) if rng is None else np.floor(rows + rng.random(rows.shape, dtype=np.float32))
        numbers = np.clip(rounded, -self.levels, self.levels).astype(np.int8)
        return halves, numbers.reshape(-1)[: values.size]

    def bound(self, values: np.ndarray) -> np.ndarray:
        largest = np.abs(self._split_blocks(values)).max(axis=1)
        scales, _ = _round_up(largest / np.float32(self.levels))
        # The last term covers the float32 roundings of the division and of the product; a scale may underflow to 0.
        error = scales * np.float32(0.5) + largest * np.float32(2.0**-22)
        return self._expand_scales(np.where(scales > 0, error, largest), values.size)


class Int8(_MaxScaled):
    """8 bits and a scale per block: |error| <= scale / 2, scale <= 1.008 max|x| / 127 of the block."""

    name = "int8"
    bits = 8
    levels = 127

    def _encode_chunk(
        self, values: np.ndarray, rng: np.random.Generator | None
    ) -> tuple[np.ndarray, np.ndarray]:
        scales, numbers = self._quantise(values, rng)
        return scales, numbers.view(np.uint8)

    def _decode_levels(self, codes: np.ndarray, count: int) -> np.ndarray:
        if np.any(codes == 0x80):
            raise CodingError("int8: code -128 is not used")
        return codes.view(np.int8).astype(np.float32)


class Int4(_MaxScaled):
    """4 bits, two codes in a byte: |error| <= scale / 2, scale <= 1.008 max|x| / 7 of the block."""

    name = "int4"
    bits = 4
    levels = 7

    def _encode_chunk(
        self, values: np.ndarray, rng: np.random.Generator | None
    ) -> tuple[np.ndarray, np.ndarray]:
        scales, numbers = self._quantise(values, rng)
        nibbles = np.zeros(numbers.size + numbers.size % 2, dtype=np.uint8)
        nibbles[: numbers.size] = numbers + 8  # 1 .. 15; 0 only as padding
        return scales, nibbles[0::2] << 4 | nibbles[1::2]

    def _decode_levels(self, codes: np.ndarray, count: int) -> np.ndarray:
        levels: np.ndarray = _INT4_PAIRS.take(codes).view(np.float32)
        if levels[:count].min() == -8 or (levels[count:] != -8).any():
            raise CodingError("int4: invalid code or padding")
        return levels[:count]


class Int2(_Scaled):
    """2 bits: -1.5, -0.5, 0.5, 1.5 times a step per block that fits the block by least squares.

    The step starts at 1.248 times the mean magnitude, the best uniform one for a Gaussian, and is then the
    least-squares one for the codes it gave. So decoding is a projection: a block's error never has a larger norm than
    the block (up to the scale's rounding), which error feedback needs to converge. |error| <= max(step / 2, |x| - 1.5
    step) for the first step, plus 1.5 times the change of the step.
    """

    name = "int2"
    bits = 2

    def _fit_steps(self, values: np.ndarray) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """Return the initial steps [blocks], the least-squares steps [blocks] and the codes 0 .. 3, uint8 [k]."""
        rows = self._split_blocks(values)
        means = np.abs(rows).sum(axis=1, dtype=np.float64) / self._count_per_block(values.size)
        first = (1.248 * means).astype(np.float32)
        inner = np.abs(rows) < first[:, None]
        codes = np.where(rows < 0, np.where(inner, 1, 0), np.where(inner, 2, 3)).astype(np.uint8)
        levels = codes.astype(np.float64) - 1.5
        levels.reshape(-1)[values.size :] = 0.0
        final = (rows * levels).sum(axis=1) / np.square(levels).sum(axis=1)
        return first, final.astype(np.float32), codes.reshape(-1)[: values.size]

    def _encode_chunk(
        self, values: np.ndarray, rng: np.random.Generator | None
    ) -> tuple[np.ndarray, np.ndarray]:
        """Return the least-squares steps as bfloat16 bits, and the codes packed four per byte. Ignores `rng`."""
        _, final, codes = self._fit_steps(values)
        quads = np.zeros(4 * ((codes.size + 3) // 4), dtype=np.uint8)
        quads[: codes.size] = codes
        return _round_nearest(final)[1], quads[0::4] << 6 | quads[1::4] << 4 | quads[2::4] << 2 | quads[3::4]

    def _decode_levels(self, codes: np.ndarray, count: int) -> np.ndarray:
        quads = (codes[:, None] >> np.array([6, 4, 2, 0], dtype=np.uint8) & 3).reshape(-1)
        if quads[count:].any():
            raise CodingError("int2: invalid padding")
        levels: np.ndarray = quads[:count].astype(np.float32) - np.float32(1.5)
        return levels

    def bound(self, values: np.ndarray) -> np.ndarray:
        first, final, _ = self._fit_steps(values)
        moved = np.float32(1.5) * np.abs(_round_nearest(final)[0] - first)
        step = self._expand_scales(first, values.size)
        outside = np.abs(values) - np.float32(1.5) * step
        error: np.ndarray = np.maximum(step * np.float32(0.5), outside) + self._expand_scales(
            moved, values.size
        )
        error *= np.float32(1.0 + 2.0**-20)
        return error


class Sign(_Scaled):
    """1 bit: the sign times the block's mean magnitude m (Seide et al. 2014; Karimireddy et al. 2019, "EF-SignSGD").

    m is the least-squares scale, so decoding is a projection as in `Int2`. |error| <= max(m, |x| - m), with m rounded
    to bfloat16. Zero counts as positive: without error feedback the codec is biased and useless.
    """

    name = "sign"
    bits = 1

    def _compute_scales(self, values: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
        """Return each block's mean magnitude, rounded to bfloat16, as (float32 values, <u2 bits)."""
        totals = np.abs(self._split_blocks(values)).sum(axis=1, dtype=np.float64)
        return _round_nearest((totals / self._count_per_block(values.size)).astype(np.float32))

    def _encode_chunk(
        self, values: np.ndarray, rng: np.random.Generator | None
    ) -> tuple[np.ndarray, np.ndarray]:
        """Return the blocks' mean magnitudes as bfloat16 bits, and one bit per value, 1 if negative. Ignores `rng`."""
        return self._compute_scales(values)[1], np.packbits(values < 0)

    def _decode_levels(self, codes: np.ndarray, count: int) -> np.ndarray:
        bits = np.unpackbits(codes)
        if bits[count:].any():
            raise CodingError("sign: invalid padding")
        levels: np.ndarray = np.float32(1) - np.float32(2) * bits[:count].astype(np.float32)
        return levels

    def bound(self, values: np.ndarray) -> np.ndarray:
        means = self._expand_scales(self._compute_scales(values)[0], values.size)
        error: np.ndarray = np.maximum(means, np.abs(values) - means) * np.float32(1.0 + 2.0**-20)
        return error


def _round_up(scales: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Round non-negative scales up to bfloat16, so no value exceeds the top level. Return float32 and <u2 bits."""
    halves = ((scales.view(np.uint32) + np.uint32(0xFFFF)) >> np.uint32(16)).astype("<u2")
    return (halves.astype(np.uint32) << np.uint32(16)).view(np.float32), halves


def _round_nearest(scales: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Round non-negative scales to the nearest finite bfloat16. Return float32 and <u2 bits."""
    bits = scales.view(np.uint32)
    halves = (bits + np.uint32(0x7FFF) + ((bits >> np.uint32(16)) & np.uint32(1))) >> np.uint32(16)
    halves = np.minimum(halves, np.uint32(0x7F7F)).astype("<u2")
    return (halves.astype(np.uint32) << np.uint32(16)).view(np.float32), halves
