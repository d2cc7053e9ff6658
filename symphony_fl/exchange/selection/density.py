"""Density schedules: the fraction p of eq. 3 that is sent in a round, constant or varying (RQ3)."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import ClassVar, Protocol

import numpy as np


class DensityError(ValueError):
    """A density outside (0, 1]; the message names the field and its value."""


class Density(Protocol):
    """A schedule of densities.

    `scheduled` is True where every agent can derive the density from the round alone; only then can a receiver
    enforce the number of coordinates, and only then may a cyclic selection use it.
    """

    @property
    def scheduled(self) -> bool: ...

    def at(self, round: int) -> float:
        """Return the density of a round, in (0, 1]."""
        ...


def _check_density(name: str, value: float) -> float:
    """Return `value` as a float. Raises DensityError, naming the field `name`, unless it is in (0, 1]."""
    if not (isinstance(value, int | float) and 0.0 < value <= 1.0):
        raise DensityError(f"{name}={value}: must be above 0 and at most 1")
    return float(value)


@dataclass(frozen=True)
class Constant:
    """The same density in every round."""

    density: float
    scheduled: ClassVar[bool] = True

    def __post_init__(self) -> None:
        _check_density("density", self.density)

    def at(self, round: int) -> float:
        return self.density


@dataclass(frozen=True)
class LinearDecay:
    """Linear decay from `start` to `end` over `rounds` rounds, then constant."""

    start: float
    end: float
    rounds: int
    scheduled: ClassVar[bool] = True

    def __post_init__(self) -> None:
        _check_density("start", self.start)
        _check_density("end", self.end)
        if self.rounds < 1:
            raise DensityError(f"rounds={self.rounds}: must be at least 1")

    def at(self, round: int) -> float:
        """Return the density of a round: `start` at round 0, and `end` from round `rounds` on."""
        done = min(1.0, round / self.rounds)
        return self.start + (self.end - self.start) * done


@dataclass(frozen=True)
class ExponentialDecay:
    """`start` times `factor` per round, never below `floor` (deep gradient compression warms up like this)."""

    start: float
    factor: float
    floor: float
    scheduled: ClassVar[bool] = True

    def __post_init__(self) -> None:
        _check_density("start", self.start)
        _check_density("factor", self.factor)
        _check_density("floor", self.floor)

    def at(self, round: int) -> float:
        """Return max(floor, start * factor ** round)."""
        return max(self.floor, self.start * self.factor**round)


def count_of(density: float, size: int) -> int:
    """Return k, the number of coordinates to send: p P rounded to the nearest integer, at least 1."""
    return min(size, max(1, math.floor(density * size + 0.5)))


class Adaptive:
    """A density that rises when neighbours diverge and falls when they agree (RQ3).

    After each merge the agent reports the drift it saw (distance to its neighbours over distance moved); the density
    is multiplied by (drift / target) ^ gain and clamped to [`low`, `high`]. Each agent has its own, so a receiver
    reads the number of coordinates from the envelope; a cyclic selection cannot use it.

    State: `value` float64 [1], the density of the next round.
    """

    scheduled: ClassVar[bool] = False

    def __init__(self, start: float, low: float, high: float, target: float, gain: float = 0.5) -> None:
        for name, value in (("start", start), ("low", low), ("high", high)):
            _check_density(name, value)
        if not low <= start <= high:
            raise DensityError(f"start={start}: must be between low={low} and high={high}")
        if not (target > 0 and gain > 0):
            raise DensityError(f"target={target}, gain={gain}: must be above 0")
        self.low = low
        self.high = high
        self.target = target
        self.gain = gain
        self.value = np.array([start], dtype=np.float64)

    def at(self, round: int) -> float:
        """Return the current density, whatever the round. Only `observe` adapts it."""
        return float(self.value[0])

    def observe(self, drift: float) -> None:
        """Multiply the density by (drift / target) ^ gain, with the ratio clamped to [0.25, 4], within [low, high].

        `drift` is the distance to the neighbours over the distance moved. Raises DensityError if it is negative or not
        finite.
        """
        if not 0 <= drift < math.inf:
            raise DensityError(f"drift={drift}: must be at least 0 and finite")
        factor = min(4.0, max(0.25, drift / self.target)) ** self.gain
        self.value[0] = min(self.high, max(self.low, self.value[0] * factor))


def density_for_budget(budget: int, size: int, bits: float, shared: bool, overhead: int = 160) -> Constant:
    """Return the largest density whose envelope stays within `budget` bytes per round.

    Parameters
    ----------
    budget : the total bytes of one envelope.
    size : the number of parameters, P.
    bits : bits per value under the run's codec, including scales.
    shared : True if no indices are sent; else each costs the entropy of a random subset and 0.1 bits.
    overhead : bytes of header, signature and the scales' rounding up.

    Raises
    ------
    DensityError
        Not even one coordinate fits.
    """
    low = 0
    high = size
    # The cost grows with k, except that the index cost may fall near k = P. The result still fits the budget.
    while low < high:
        middle = (low + high + 1) // 2
        if (
            overhead + middle * (bits + (0.0 if shared else _estimate_bits_per_index(middle, size))) / 8
            <= budget
        ):
            low = middle
        else:
            high = middle - 1
    if low < 1:
        raise DensityError(
            f"budget={budget}: too small for any parameter after {overhead} bytes of header and signature"
        )
    return Constant(low / size)


def _estimate_bits_per_index(count: int, size: int) -> float:
    """Return the bits per index of a random subset of `count` out of `size`: its entropy plus 0.1 for the code."""
    p = count / size
    entropy = 0.0 if count == size else -(p * math.log2(p) + (1 - p) * math.log2(1 - p)) / p
    return entropy + 0.1
