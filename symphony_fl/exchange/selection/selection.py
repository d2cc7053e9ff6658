"""Sparsifiers, S(.) of eq. 3: the choice of parameters to send in a round.

*Shared* selections (dense, random, cyclic) are masks that both ends derive from (run seed, round). They need no
indices on the wire, and averaging under them preserves the network's mean, unlike per-sender masks.
*Data-dependent* selections (topk, threshold) rank a score vector and send their indices.
"""

from __future__ import annotations

from typing import Protocol

import numpy as np

from symphony_fl.exchange.flat import Indices, Layout, Vector
from symphony_fl.exchange.selection.density import Constant, Density, count_of
from symphony_fl.exchange.selection.permutation import permutation_key, permute
from symphony_fl.exchange.selection.topk import above_threshold, largest


class SelectionError(ValueError):
    """A selection that cannot be built or applied; the message names the field, its value and the allowed values."""


class Selection(Protocol):
    """A sparsifier that chooses the parameters to send.

    Attributes
    ----------
    name : the short name in recipes, which also has a code on the wire.
    shared : whether both ends derive the indices, so that none are sent.
    size : the number of parameters, P.
    """

    name: str
    shared: bool
    size: int

    def select(self, change: Vector, round: int) -> Indices:
        """Return the indices to send: int64 [k], ascending, unique, k >= 1.

        Parameters
        ----------
        change : float32 [P]; data-dependent selections rank its magnitudes, shared ones ignore it.
        round : the sender's round.
        """
        ...

    def count(self, round: int) -> int | None:
        """Return the number of selected parameters, or None if it depends on the data."""
        ...

    def indices(self, round: int, count: int) -> Indices:
        """Return a round's shared mask of `count` indices. Raises SelectionError if data-dependent."""
        ...


class Dense:
    """Every coordinate, every round."""

    name = "dense"
    shared = True

    def __init__(self, size: int) -> None:
        self.size = _check_size(size)

    def select(self, change: Vector, round: int) -> Indices:
        _check_shape(change, self.size)
        return self.indices(round, self.size)

    def count(self, round: int) -> int | None:
        return self.size

    def indices(self, round: int, count: int) -> Indices:
        """Return all indices, int64 [P]. Raises SelectionError unless `count` is P."""
        if count != self.size:
            raise SelectionError(f"dense: got {count} parameters, expected {self.size}")
        return np.arange(self.size, dtype=np.int64)


class Random:
    """k coordinates drawn without replacement from (run seed, round): SPARTA's mask, with no index on the wire.

    The first k images of a keyed permutation: a smaller mask of the same round is part of a larger one, so agents
    whose densities differ still share the smaller mask.
    """

    name = "random"
    shared = True

    def __init__(self, size: int, density: Density, seed: int) -> None:
        self.size = _check_size(size)
        self.density = density
        self.seed = seed

    def select(self, change: Vector, round: int) -> Indices:
        """Return the round's shared random mask, int64 [k], ascending. Only the shape of `change` is checked."""
        _check_shape(change, self.size)
        return self.indices(round, count_of(self.density.at(round), self.size))

    def count(self, round: int) -> int | None:
        """Return the number of selected parameters, or None if the density is adaptive."""
        return count_of(self.density.at(round), self.size) if self.density.scheduled else None

    def indices(self, round: int, count: int) -> Indices:
        """Return `count` ascending indices that depend only on the seed and the round, int64 [count]."""
        key = permutation_key(self.seed, 1, round)
        return np.sort(permute(np.arange(count, dtype=np.int64), self.size, key))


class Cyclic:
    """A seeded permutation cut into 1/p chunks taken in turn: every coordinate is sent once per 1/p rounds.

    The chunk of round t starts where that of t-1 ended, so a schedule of densities works too.
    """

    name = "cyclic"
    shared = True

    def __init__(self, size: int, density: Density, seed: int) -> None:
        if not density.scheduled:
            raise SelectionError("cyclic: needs a density that depends only on the round")
        self.size = _check_size(size)
        self.density = density
        self.seed = seed
        self._starts = [0]

    def select(self, change: Vector, round: int) -> Indices:
        """Return the round's chunk of the permutation, int64 [k], ascending. Only the shape of `change` is checked."""
        _check_shape(change, self.size)
        return self.indices(round, self._count(round))

    def count(self, round: int) -> int | None:
        return self._count(round)

    def indices(self, round: int, count: int) -> Indices:
        """Return the round's chunk of the permutation, ascending. Raises SelectionError unless `count` is its size."""
        if count != self._count(round):
            raise SelectionError(
                f"cyclic: got {count} parameters, but round {round} selects {self._count(round)}"
            )
        start = self._compute_offset(round)
        positions = (np.arange(start, start + count, dtype=np.int64)) % self.size
        return np.sort(permute(positions, self.size, permutation_key(self.seed, 2)))

    def _count(self, round: int) -> int:
        """Return the number of coordinates that a round selects."""
        return count_of(self.density.at(round), self.size)

    def _compute_offset(self, round: int) -> int:
        """Return the position in the permutation at which a round starts: the earlier rounds' counts, modulo P."""
        if isinstance(self.density, Constant):
            return round * self._count(0) % self.size
        while len(self._starts) <= round:
            self._starts.append((self._starts[-1] + self._count(len(self._starts) - 1)) % self.size)
        return self._starts[round]


class TopK:
    """The k coordinates of largest magnitude. Ties go to the lowest index.

    Parameters
    ----------
    size : the number of parameters, P.
    density : share of the coordinates (of each layer, if parts are given).
    parts : slices of the layers for a selection per layer, None for one over all coordinates.
    """

    name = "topk"
    shared = False

    def __init__(self, size: int, density: Density, parts: tuple[slice, ...] | None = None) -> None:
        self.size = _check_size(size)
        self.density = density
        self.parts = parts or (slice(0, size),)

    def select(self, change: Vector, round: int) -> Indices:
        """Return the ascending indices of the largest magnitudes in `change`, at the round's density in each part."""
        _check_shape(change, self.size)
        density = self.density.at(round)
        indices = [
            part.start + largest(change[part], count_of(density, part.stop - part.start))
            for part in self.parts
        ]
        return indices[0] if len(indices) == 1 else np.concatenate(indices)

    def count(self, round: int) -> int | None:
        """Return the number of selected parameters over all parts, or None if the density is adaptive."""
        if not self.density.scheduled:
            return None
        density = self.density.at(round)
        return sum(count_of(density, part.stop - part.start) for part in self.parts)

    def indices(self, round: int, count: int) -> Indices:
        """Raise SelectionError, since top-k has no shared mask."""
        raise SelectionError("topk: indices depend on the data and must be sent with the update")


class Threshold:
    """All coordinates whose magnitude is at least `factor` times the root mean square (per layer, given `parts`).

    This is "sparse gradient thresholding" (section 6.3). The count depends on how many coordinates stand out, but is
    at least one and at most a fraction `density`.
    """

    name = "threshold"
    shared = False

    def __init__(
        self, size: int, density: Density, factor: float = 2.0, parts: tuple[slice, ...] | None = None
    ) -> None:
        if not factor > 0:
            raise SelectionError(f"threshold: factor={factor}: must be above 0")
        self.size = _check_size(size)
        self.density = density
        self.factor = factor
        self.parts = parts or (slice(0, size),)

    def select(self, change: Vector, round: int) -> Indices:
        """Return the ascending indices where the magnitude of `change` reaches its part's threshold.

        Each part gives at least its largest coordinate, and at most its largest ones up to the round's density.
        """
        _check_shape(change, self.size)
        density = self.density.at(round)
        indices = []
        for part in self.parts:
            values = change[part]
            bound = self.factor * float(np.sqrt(np.mean(np.square(values, dtype=np.float64))))
            max_count = count_of(density, values.size)
            chosen = above_threshold(values, bound) if bound > 0 else np.empty(0, dtype=np.int64)
            if not 1 <= chosen.size <= max_count:
                chosen = largest(values, max_count if chosen.size else 1)
            indices.append(part.start + chosen)
        return np.concatenate(indices)

    def count(self, round: int) -> int | None:
        """Return None, since the count depends on the data."""
        return None

    def indices(self, round: int, count: int) -> Indices:
        """Raise SelectionError, since a threshold has no shared mask."""
        raise SelectionError("threshold: indices depend on the data and must be sent with the update")


SELECTIONS: dict[str, type[Selection]] = {
    "dense": Dense,
    "random": Random,
    "cyclic": Cyclic,
    "topk": TopK,
    "threshold": Threshold,
}
"""Selections by name."""


def build_selection(
    name: str,
    layout: Layout,
    density: Density | float = 1.0,
    *,
    seed: int = 0,
    per_layer: bool = False,
    factor: float = 2.0,
) -> Selection:
    """Build a selection by name.

    Parameters
    ----------
    name : a key of `SELECTIONS`.
    layout : the adapter's layout; its slices are the layers.
    density : a schedule, or a number in (0, 1] for a constant one; ignored by dense.
    seed : the run's seed, the same on every agent (random, cyclic).
    per_layer : rank within each named array rather than over all (topk, threshold).
    factor : multiple of the root mean square (threshold).

    Raises
    ------
    SelectionError
        Unknown name.
    DensityError
        Density outside (0, 1].
    """
    if name not in SELECTIONS:
        raise SelectionError(f"selection={name!r}: must be one of {', '.join(SELECTIONS)}")
    schedule = Constant(float(density)) if isinstance(density, int | float) else density
    parts = tuple(part for part in layout.slices().values() if part.stop > part.start) if per_layer else None
    if name == "dense":
        return Dense(layout.size)
    if name == "random":
        return Random(layout.size, schedule, seed)
    if name == "cyclic":
        return Cyclic(layout.size, schedule, seed)
    if name == "topk":
        return TopK(layout.size, schedule, parts)
    return Threshold(layout.size, schedule, factor, parts)


def _check_size(size: int) -> int:
    """Return the number of parameters `size`. Raises SelectionError if it is below 1."""
    if size < 1:
        raise SelectionError(f"size={size}: an adapter must have at least one parameter")
    return size


def _check_shape(change: Vector, size: int) -> None:
    """Raise SelectionError unless `change` has the shape [size]."""
    if change.shape != (size,):
        raise SelectionError(f"change has shape {change.shape}, expected ({size},)")
