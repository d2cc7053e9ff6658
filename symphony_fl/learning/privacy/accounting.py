"""Accounting of Poisson-sampled Gaussian steps, with Google's dp-accounting.

Neighbouring datasets differ by adding or removing one unit. Steps with equal settings compose by their privacy loss
distribution (PLD), which is tight. That method assumes settings that are fixed in advance, but an operator can choose a
run's after seeing an earlier one. Unequal steps therefore compose by the looser Renyi accounting.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import NamedTuple

import numpy as np

DELTA = 1e-5
ORDERS = (*range(2, 64), 80, 128, 256, 512)  # integer Renyi orders are exact and fast to compute
PLAN_DELTA_SHARE = 0.01
PLD_RESOLUTION = 100  # grid points per epsilon for one step; the rounding is upwards


class Steps(NamedTuple):
    """Steps that each take a unit with probability `rate`, and add `noise` times the clipping norm."""

    noise: float
    rate: float
    steps: int


class Cost(NamedTuple):
    """The guarantee of a mechanism. A plan's adds to that of the steps, whose settings depend on its result."""

    epsilon: float = 0.0
    delta: float = 0.0


FREE = Cost()


def price_plan(epsilon: float, run_delta: float) -> Cost:
    """Return the cost of a plan that spends `epsilon`, in a run with this delta."""
    return Cost(epsilon, PLAN_DELTA_SHARE * min(run_delta, DELTA)) if epsilon else FREE


def compute_total_epsilon(history: Iterable[Steps], plans: Collection[Cost], delta: float = DELTA) -> float:
    """Return the epsilon of these steps and plans together."""
    remaining = delta - sum(plan.delta for plan in plans)
    if remaining <= 0:
        return math.inf
    return sum(plan.epsilon for plan in plans) + compute_epsilon(history, remaining)


def compute_epsilon(history: Iterable[Steps], delta: float = DELTA) -> float:
    """Return the epsilon of all these steps together."""
    taken = [one for one in history if one.steps]
    bound = compute_renyi_epsilon(taken, delta)
    settings = {(one.noise, one.rate) for one in taken}
    if len(settings) != 1 or not 0 < bound < math.inf:
        return bound
    together = taken[0]._replace(steps=sum(one.steps for one in taken))
    interval = bound / (PLD_RESOLUTION * math.sqrt(together.steps))
    return min(bound, _compute_pld_epsilon(together, delta, interval))


def compute_renyi_epsilon(history: Iterable[Steps], delta: float = DELTA) -> float:
    """Return an upper bound on `compute_epsilon`."""
    parts = [one.steps * _compute_divergences(one.noise, one.rate) for one in history if one.steps]
    if not parts:
        return 0.0
    from dp_accounting.rdp import compute_epsilon as convert

    return float(convert(ORDERS, sum(parts), delta)[0])


def calibrate_noise(epsilon: float, rate: float, steps: int, delta: float = DELTA) -> float:
    """Return the least noise from 0.1, to three digits, that spends at most `epsilon`. Raises ValueError."""
    choices = [float(f"{digits}e{power}") for power in range(-3, 2) for digits in range(100, 1000)]
    index = bisect_left(
        choices, True, key=lambda noise: compute_epsilon([Steps(noise, rate, steps)], delta) <= epsilon
    )
    if index == len(choices):
        raise ValueError(f"no noise reaches epsilon {epsilon:g} in {steps} steps; raise it")
    return choices[index]


@lru_cache(maxsize=1024)
def _compute_pld_epsilon(steps: Steps, delta: float, interval: float) -> float:
    """Return the epsilon of equal steps, from their privacy losses on a grid of this `interval`."""
    from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, pld

    accountant = pld.PLDAccountant(value_discretization_interval=interval)
    accountant.compose(PoissonSampledDpEvent(steps.rate, GaussianDpEvent(steps.noise)), steps.steps)
    return float(accountant.get_epsilon(delta))


@lru_cache(maxsize=1024)
def _compute_divergences(noise: float, rate: float) -> np.ndarray:
    """Return one step's Renyi divergence at each of `ORDERS`."""
    from dp_accounting import GaussianDpEvent, PoissonSampledDpEvent, rdp

    return np.asarray(
        rdp.RdpAccountant(ORDERS).compose(PoissonSampledDpEvent(rate, GaussianDpEvent(noise))).rdp
    )
