"""A time budget shared by several batches of untrusted programs."""

from __future__ import annotations


class Allowance:
    """The remaining time budget.

    Only the programs' run time is charged, not process startup, so that an honest program uses the same tiny
    share on a busy machine.

    Parameters
    ----------
    seconds : the initial budget.
    within : a parent budget, which is also charged and never exceeded.
    """

    def __init__(self, seconds: float, within: Allowance | None = None) -> None:
        self._left = seconds
        self._within = within

    @property
    def left(self) -> float:
        """The remaining seconds, at least 0."""
        remaining = max(0.0, self._left)
        return remaining if self._within is None else min(remaining, self._within.left)

    def spend(self, seconds: float) -> None:
        """Charge elapsed seconds to this budget and its parent."""
        self._left -= seconds
        if self._within is not None:
            self._within.spend(seconds)
