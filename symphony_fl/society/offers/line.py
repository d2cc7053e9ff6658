"""A priority queue of requests that prevents starvation."""

from __future__ import annotations

PASSED = 4  # maximum times that the oldest request is passed over


class Line[T]:
    """A queue that serves the highest precedence first, but the oldest request after at most `PASSED` others.

    A request with k older ones is thus served within (k + 1) (PASSED + 1) takes, regardless of later arrivals.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[float, T]] = []  # the oldest first
        self._passed = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, one: T, precedence: float) -> None:
        """Enqueue the request `one`. A higher `precedence` is served sooner."""
        self._waiting.append((precedence, one))

    def take(self) -> T:
        """Remove and return the request with the highest precedence, or the oldest once it was skipped `PASSED` times.

        Raises IndexError if the queue is empty.
        """
        index = 0
        if self._passed < PASSED:
            index = max(range(len(self._waiting)), key=lambda n: self._waiting[n][0], default=0)
        _, request = self._waiting.pop(index)
        self._passed = self._passed + 1 if index else 0
        return request

    def drop(self, one: T) -> None:
        """Remove an abandoned request if it is still queued."""
        for index, (_, other) in enumerate(self._waiting):
            if other is one:
                del self._waiting[index]
                self._passed = self._passed if index else 0
                return
