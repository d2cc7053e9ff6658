"""What the rest of the program needs of the society: have a task solved, and say what the answer was worth."""

from __future__ import annotations

from typing import Protocol

from symphony_fl.society.actions import Watch
from symphony_fl.society.beacons.contract import Result
from symphony_fl.society.requirements import Requirements


class Society(Protocol):
    """One agent's way to all others. In memory: `InMemoryNetwork.as_seen_by`."""

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Answers of different agents, as soon as there are so many; what has come when the seconds are over, possibly
        nothing.

        Parameters
        ----------
        requirements : of the task: by hand, or from a text by `matching.require`.
        payload : the task itself, at most 256 KiB; only the agents that are chosen see it.
        seconds : until the deadline.
        watch : receives awards and partial answers, on any thread.

        Raises
        ------
        ValueError
            The payload is too long, or another argument is out of range.
        """

    def reward(self, result: Result, value: float) -> None:
        """What an answer was worth, 0 to 1: so the router learns whom to ask. Once per answer.

        Raises
        ------
        KeyError
            The answer was rewarded before, or is too old.
        """
