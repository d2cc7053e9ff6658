"""A request is followed while real agents bid on its steps and solve them."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from answered import answered

from symphony_fl.gateways.console.graph import graph_of
from symphony_fl.gateways.console.impact import Collaboration, collaboration
from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.trail import Trail
from symphony_fl.gateways.views import StepView
from symphony_fl.requests.execution import Event
from symphony_fl.requests.request import Request
from symphony_fl.requests.task_graph import TaskGraph


def test_bids_and_winners_are_visible_before_the_answer(parts: Parts) -> None:
    both, sorter = [agent.did for agent in parts.run.agents]
    request = Request("sort dbca, then reverse it")
    graph = parts.desk.orchestrator.understand(request)
    assert isinstance(graph, TaskGraph)
    trail = Trail(graph)
    seen: list[tuple[str, set[str]]] = [(_states(trail), trail.asked)]

    def follow(number: int, event: Event) -> None:
        trail(number, event)
        seen.append((_states(trail), trail.asked))

    asyncio.run(parts.desk.orchestrator.answer(request, graph, follow))
    assert seen == [
        ("waits waits", set()),
        ("asked waits", set()),
        ("asked waits", {sorter}),
        ("solved waits", set()),
        ("solved asked", set()),
        ("solved asked", {both}),
        ("solved solved", set()),
    ]
    bids = trail.steps[1].bids
    assert [(bid.agent, round(bid.promises, 2), bid.chosen) for bid in bids] == [
        (both, 0.9, True),
        (sorter, 0.5, False),
    ]


def _states(trail: Trail) -> str:
    return " ".join(node.state for node in graph_of(trail.steps).nodes)


def test_a_step_is_drawn_right_of_its_dependencies() -> None:
    needs = [[], [], [0, 1], [], [2]]
    graph = graph_of([StepView(skill="sort", needs=one) for one in needs])
    assert [(node.x // 170, node.y // 46) for node in graph.nodes] == [(0, 0), (0, 1), (1, 0), (0, 2), (2, 0)]
    assert len(graph.lines) == 3 and all(x1 < x2 for x1, _, x2, _ in graph.lines)


def test_collaboration_compares_elected_and_single_answers(parts: Parts) -> None:
    """Section 6.4, by hand: two steps that both answered, of which the elected answer was right and a wrong one."""
    for number, rewards in enumerate([(1.0, 0.0), (0.0, 0.0)], 1):
        entry = answered(parts, number, ("cba", "abc"))
        outcome = dict(entry.outcome)
        for answer, reward in zip(outcome["steps"][0]["answers"], rewards, strict=True):
            answer["reward"] = reward
        parts.store.update(replace(entry, outcome=outcome))
    assert collaboration(parts.store.newest(9)) == Collaboration(
        ended=2, completed=2, reward=0.5, several=2, elected=0.5, alone=0.25
    )


def test_a_follower_always_sees_the_final_state(parts: Parts) -> None:
    """Also where it ended after it was read, and where the reader is slower than the agents."""

    async def follow(slow: bool) -> list[str]:
        entry = await parts.desk.take("one", Request("sort dbca, then reverse it"))
        if not slow:
            await parts.desk.finished(entry)
        seen = []
        async for one in parts.desk.followed(entry):
            seen.append(one.state)
            if slow:
                await parts.desk.finished(entry)
        return seen

    assert asyncio.run(follow(slow=True)) == ["working", "completed"]
    assert asyncio.run(follow(slow=False)) == ["completed"]
