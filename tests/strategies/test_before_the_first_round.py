"""Every strategy evaluates the agents before they train, because results are reported as a gain over that."""

from __future__ import annotations

from pathlib import Path

import pytest
from centre import whole

SMALL = ("rounds=1", "learner.steps=1", "learner.prompts=4", "tasks.held_out=1")


@pytest.mark.parametrize(
    ("recipe", "more", "agents"),
    [
        ("gossip", ("agents=2",), {0, 1}),
        ("async_gossip", ("agents=2", "clock.speeds=[rtx4090,m2]"), {0, 1}),
        ("async2_decentralized", ("agents=3",), {0}),  # the others only sample
    ],
)
def test_every_agent_that_trains_is_evaluated(
    recipe: str, more: tuple[str, ...], agents: set[int], tmp_path: Path
) -> None:
    _, history = whole(tmp_path / "run", recipe, *SMALL, *more)
    assert {event.agent for event in history.events("evaluate") if event.round == 0} == agents
