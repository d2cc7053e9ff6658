"""The society's interface to the rest of the program: submitting a task, and rewarding its answer."""

from __future__ import annotations

from typing import Protocol

from symphony_fl.society.actions import Watch
from symphony_fl.society.beacons.contract import Result
from symphony_fl.society.requirements import Requirements


class Society(Protocol):
    """One agent's access to the others. `InMemoryNetwork.as_seen_by` returns a simulated one."""

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Return `answers` answers from different agents, or as many as arrive within `seconds`.

        Parameters
        ----------
        requirements : the task's requirements, written directly or derived from text by `matching.require`.
        payload : the task itself, at most 256 KiB; only the agents that are chosen see it.
        seconds : the timeout.
        watch : receives awards and partial answers, on any thread.

        Raises
        ------
        ValueError
            The payload is too long, or another argument is out of range.
        """

    def reward(self, result: Result, value: float) -> None:
        """Report an answer's reward, 0 to 1, so that the router learns. Call at most once per answer.

        Raises
        ------
        KeyError
            The answer was rewarded before, or is too old.
        """
