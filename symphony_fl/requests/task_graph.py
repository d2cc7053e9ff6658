"""A request's subtasks and their dependencies (section 5.4.2: "task decomposition into subtask DAG").

A question refers to the answers of earlier steps by integer index, so a graph is acyclic by construction, and
user text cannot add a reference.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from symphony_fl.requests.request import RequestError

MAX_STEPS = 16

Part = str | int
"""A part of a question: literal text, or the index of the step whose answer is inserted."""


@dataclass(frozen=True)
class Step:
    """One subtask: a question to a skill."""

    skill: str
    question: tuple[Part, ...]

    @property
    def needs(self) -> frozenset[int]:
        """The indices of the steps that this one depends on."""
        return frozenset(part for part in self.question if isinstance(part, int))

    def filled(self, answers: Mapping[int, str]) -> str:
        """Return the question with the earlier steps' answers filled in."""
        return "".join(answers[part] if isinstance(part, int) else part for part in self.question)


@dataclass(frozen=True)
class TaskGraph:
    """A request's steps in topological order.

    Attributes
    ----------
    steps : the subtasks.
    undone : quoted parts of the request that match no skill; the answer lists them.
    fallback : replaces the last step if that fails; the whole request, if the graph comes from a plan.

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
        for index, step in enumerate(self.steps):
            if not step.question:
                raise RequestError(f"subtask {index}, {step.skill}: has no question")
            if any(not 0 <= needed < index for needed in step.needs):
                raise RequestError(
                    f"subtask {index}, {step.skill}: depends on {sorted(step.needs)}, "
                    "but may only depend on earlier subtasks"
                )

    @property
    def results(self) -> tuple[int, ...]:
        """The indices of the steps without dependents, whose answers form the response."""
        needed = {index for step in self.steps for index in step.needs}
        return tuple(index for index in range(len(self.steps)) if index not in needed)
