"""Token buckets that limit each sender's message rate."""

from __future__ import annotations


class RateLimit:
    """One bucket per key. A full bucket equals a new one, so forgetting it loses nothing and memory stays bounded.

    Parameters
    ----------
    rate : tokens per second
    burst : tokens of a full bucket
    most : the maximum number of keys; beyond it, new keys wait until a bucket is full again
    """

    def __init__(self, rate: float, burst: float, most: int) -> None:
        self.rate = rate
        self.burst = burst
        self.most = most
        self._buckets: dict[str, tuple[float, float]] = {}  # key -> (tokens, when); the latest change is last

    def __len__(self) -> int:
        return len(self._buckets)

    def take(self, key: str, now: float) -> bool:
        """Take one token from a key's bucket. Return False if it is empty, or the key is new and the table is full."""
        tokens, when = self._buckets.pop(key, (self.burst, now))
        tokens = min(self.burst, tokens + max(0.0, now - when) * self.rate)
        if key not in self._buckets and len(self._buckets) >= self.most and not self._evict_full(now):
            return False
        self._buckets[key] = (tokens - 1 if tokens >= 1 else tokens, now)
        return tokens >= 1

    def _evict_full(self, now: float) -> bool:
        """Drop the oldest buckets that have refilled. Return whether a new key fits."""
        for key, (tokens, when) in list(self._buckets.items()):
            if tokens + (now - when) * self.rate < self.burst:
                break
            del self._buckets[key]
        return len(self._buckets) < self.most
