"""Layout of a request's task graph, with the dependencies and state of each step."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count

from symphony_fl.gateways.views import StepView

# Node size in pixels
WIDTH = 130
HEIGHT = 34


# Node spacing in pixels
COLUMN = 170
ROW = 46


@dataclass(frozen=True)
class Node:
    """One step. `state` is waits, asked, solved or failed; `x` and `y` locate its upper left corner."""

    number: int
    skill: str
    state: str
    x: int
    y: int


@dataclass(frozen=True)
class Graph:
    """A laid-out task graph. `lines` are its edges as (x1, y1, x2, y2)."""

    nodes: tuple[Node, ...]
    lines: tuple[tuple[int, int, int, int], ...]
    width: int
    height: int

    @property
    def text(self) -> str:
        """A text alternative for screen readers."""
        return "; ".join(f"step {node.number}, {node.skill}: {node.state}" for node in self.nodes)


def graph_of(steps: Sequence[StepView]) -> Graph:
    """Lay out steps in one column per depth, each to the right of its dependencies."""
    columns: list[int] = []
    rows: dict[int, count[int]] = {}
    nodes: list[Node] = []
    for step_number, step in enumerate(steps, 1):
        column = 1 + max((columns[needed] for needed in step.needs), default=-1)
        columns.append(column)
        row = next(rows.setdefault(column, count()))
        nodes.append(Node(step_number, step.skill, _get_step_state(step), column * COLUMN, row * ROW))
    lines = [
        (nodes[needed].x + WIDTH, nodes[needed].y + HEIGHT // 2, node.x, node.y + HEIGHT // 2)
        for node, step in zip(nodes, steps, strict=True)
        for needed in step.needs
    ]
    width = max((node.x for node in nodes), default=0) + WIDTH
    height = max((node.y for node in nodes), default=0) + HEIGHT
    return Graph(tuple(nodes), tuple(lines), width, height)


def _get_step_state(step: StepView) -> str:
    """Return "failed", "solved", "asked" once the step's question has been sent, or else "waits"."""
    if step.error:
        return "failed"
    if step.answers:
        return "solved"
    return "asked" if step.question else "waits"
