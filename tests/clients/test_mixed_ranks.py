"""An agent of rank 4 and one of rank 8: their adapters cannot be averaged; tasks, evaluations and rewards travel."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from clients.agents.agent import Agent
from clients.home.home import Home
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe

MIXED = """
    agents=2 rounds=4 adapter.ranks=[4,8] learner.steps=2 learner.prompts=8 learner.samples=4
    tasks.skills=[reverse,sort] selfplay.bootstrap=150 selfplay.bootstrap_batch=16 selfplay.share=8 reward.probes=4
    exchange.robust=none
""".split()


@pytest.mark.integration
def test_tasks_evaluations_and_rewards_travel_where_adapters_cannot(tmp_path: Path) -> None:
    recipe = check_recipe(load_recipe("default", MIXED))
    small, large = (Agent(Home(tmp_path / str(n)), n, recipe, "a-run") for n in range(2))
    assert large.state.adapter.size == 2 * small.state.adapter.size
    roster = {agent.number: agent.did for agent in (small, large)}
    outboxes = [agent.train(1).outbox for agent in (small, large)]
    for agent, mail in ((small, outboxes[1]), (large, outboxes[0])):
        before = agent.state.adapter
        agent.merge({f"{1 - agent.number}/1/{label}": data for label, data in mail.items()}, roster)
        assert np.array_equal(agent.state.adapter, before), "nothing of the other's adapter"
        assert agent.metrics["unlike"] == 1 and agent.metrics["merged"] == 0
        assert agent.metrics["tasks_taken"] > 0, "of the other's tasks"
        assert not [name for name in agent.metrics if name.startswith("refused/")]
        theirs = ("reverse", "sort")[1 - agent.number]
        assert agent.reward.value(2, theirs) is not None, "of what the other earned"
        figures = agent.train(2).metrics
        assert figures["received/tasks"] > 0
        assert 0 < figures["received/told"] < 1, "how the other fared with its tasks"
        assert figures[f"reward/{theirs}"] >= 0, "tasks of the other's skill were tried"
        agent.close()


@pytest.mark.parametrize(
    ("override", "said"),
    [
        (
            "adapter.ranks=[4,8,2]",
            r"adapter.ranks = \[4, 8, 2\]: must be 1 to 1024, at most one for each of 2 agents",
        ),
        ("adapter.ranks=[0]", r"adapter.ranks = \[0\]: must be 1 to 1024"),
        ("exchange.rule=choco", r"adapter.ranks = \[4, 8\]: requires gossip with exchange.rule"),
        ("exchange.robust=clip", "and exchange.robust = 'none'"),
    ],
)
def test_what_does_not_fit_together_is_refused(override: str, said: str) -> None:
    with pytest.raises(RecipeError, match=said):
        check_recipe(load_recipe("default", [*MIXED, override]))
