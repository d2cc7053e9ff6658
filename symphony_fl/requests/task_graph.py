"""The subtasks of a request and what they wait for (section 5.4.2: "task decomposition into subtask DAG").

A question refers to answers of earlier steps by their numbers, so a graph has no cycle by construction, and no text
that somebody wrote can add a reference.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from symphony_fl.requests.request import RequestError

MAX_STEPS = 16

Part = str | int
"""Of a question: its own words, or the number of the step whose answer stands there."""


@dataclass(frozen=True)
class Step:
    """One subtask: a question to a skill."""

    skill: str
    question: tuple[Part, ...]

    @property
    def needs(self) -> frozenset[int]:
        """Numbers of the steps whose answers it is made of."""
        return frozenset(part for part in self.question if isinstance(part, int))

    def filled(self, answers: Mapping[int, str]) -> str:
        """The question with the answers in it."""
        return "".join(answers[part] if isinstance(part, int) else part for part in self.question)


@dataclass(frozen=True)
class TaskGraph:
    """The steps of a request in an order in which they can be done; the last ones answer it.

    Attributes
    ----------
    steps : the subtasks.
    undone : parts of the request that no skill does, in its own words; the answer names them.
    fallback : replaces the last step if that is not answered; the whole request behind a plan.

    Raises
    ------
    RequestError
        No steps or too many, an empty question, or a step that needs itself or a later one.
    """

    steps: tuple[Step, ...]
    undone: tuple[str, ...] = ()
    fallback: Step | None = None

    def __post_init__(self) -> None:
        if not 1 <= len(self.steps) <= MAX_STEPS:
            raise RequestError(f"{len(self.steps)} subtasks: must be 1 to {MAX_STEPS}")
        for number, step in enumerate(self.steps):
            if not step.question:
                raise RequestError(f"subtask {number}, {step.skill}: has no question")
            if any(not 0 <= needed < number for needed in step.needs):
                raise RequestError(
                    f"subtask {number}, {step.skill}: depends on {sorted(step.needs)}, "
                    "but may only depend on earlier subtasks"
                )

    @property
    def results(self) -> tuple[int, ...]:
        """The steps that no other one needs: their answers are the request's."""
        needed = {number for step in self.steps for number in step.needs}
        return tuple(number for number in range(len(self.steps)) if number not in needed)
