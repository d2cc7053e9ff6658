"""Timeouts from smoothed per-hop round-trip times, as in RFC 6298."""

from __future__ import annotations

FIRST = 0.25  # seconds per hop, before anything is measured
LEAST = 0.005


class RoundTrip:
    """Smoothed seconds per hop and their mean deviation."""

    def __init__(self) -> None:
        self._mean = 0.0
        self._deviation = 0.0

    def measured(self, seconds: float, hops: int) -> None:
        """Update the smoothed per-hop time and its deviation with a round trip of `seconds` over `hops` hops."""
        sample = max(0.0, seconds) / hops
        if not self._mean:
            self._mean = sample
            self._deviation = sample / 2
            return
        self._deviation += (abs(sample - self._mean) - self._deviation) / 4
        self._mean += (sample - self._mean) / 8

    def patience(self, hops: int) -> float:
        """Return the timeout in seconds for a reply over `hops` hops.

        Each hop gets the mean plus four deviations, at least `LEAST`, or `FIRST` before any measurement.
        """
        per_hop = self._mean + 4 * self._deviation if self._mean else FIRST
        return hops * max(LEAST, per_hop)
