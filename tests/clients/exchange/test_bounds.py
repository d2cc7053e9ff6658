"""Signed updates with false rounds and magnitudes, sent by real agents through the real mailbox."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from combinations import combinations
from device import RUN, order
from neighbourhood import SMALL, Neighbourhood, lie
from pair import play

from clients.agents.agent import Agent
from clients.home.home import Home
from clients.protocol.messages import unpack_details
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import load_recipe

DEFAULT = "given_tasks"


@pytest.mark.parametrize("robust", ["none", "clip"])
def test_a_post_dated_update_is_rejected_now_and_after_reopening(tmp_path: Path, robust: str) -> None:
    """Messages delivered with an evaluation are journaled unchanged, so their replay must reject the update again."""
    network = Neighbourhood(tmp_path, DEFAULT, f"exchange.robust={robust}")
    network.play(2)
    liar = network.open(3)
    network.mailbox.post(3, 3, [0], {"7": lie(liar, 9, 0.001), "8": lie(liar, 3, 0.001)})
    agent = network.deliver(0)
    assert agent.metrics["refused/from_the_future"] == 2
    before = agent.exchange.rule.state["pool/total"].copy()
    again = network.open(0)
    assert np.array_equal(again.exchange.rule.state["pool/total"], before)
    assert again.state.last_seen[liar.did] == 2


def test_without_a_round_barrier_the_clock_bounds_the_accepted_round(tmp_path: Path) -> None:
    """The strategy's clock has begun no round beyond 2. Agent 1 can send any number up to agents x rounds."""
    recipe = check_recipe(load_recipe("gossip", ["strategy=async_gossip", "agents=2", "rounds=5", *SMALL]))
    played = play(recipe, tmp_path, last=2)
    liar = Agent(Home(tmp_path / "1"), 1, recipe, RUN)
    mail = played.mail[0] | {f"1/2/{round}": lie(liar, round, 0.001) for round in (3, 10)}
    answer = played.services[0].answer("train", order(recipe, 2, mail, played.roster))
    metrics = unpack_details(answer)["metrics"]
    assert metrics["refused/from_the_future"] == 2 and metrics["merged"] == 1


@pytest.mark.parametrize(
    ("rule", "size"), combinations(("epidemic", "average", "delta", "choco", "noloco"), (3e36, 1e4, 1.0))
)
def test_an_update_of_any_excessive_size_is_rejected_and_training_continues(
    tmp_path: Path, rule: str, size: float
) -> None:
    extra = ["topology=random_pairs"] if rule == "noloco" else []
    network = Neighbourhood(
        tmp_path, "gossip", "agents=2", f"exchange.rule={rule}", "exchange.codec=float32", *extra
    )
    network.play(1)
    network.mailbox.post(1, 2, [0], {"7": lie(network.open(1), 2, size)})
    network.round = 2
    assert network.deliver(0).metrics["refused/too_large"] == 1
    network.play(2)
    assert network.metrics[0]["merged"] == 1 and np.isfinite(network.open(0).state.adapter).all()


def test_honest_changes_beyond_the_bound_are_sent_later(tmp_path: Path) -> None:
    """An honest agent that moved by more than the bound sends the maximum, and keeps the rest in its residual."""
    network = Neighbourhood(tmp_path, DEFAULT, "exchange.codec=float32")
    agent, other = network.open(0), network.open(1)
    agent.exchange.start(agent.initial)
    most = agent.exchange.bounds.largest(1)
    agent.state.adapter = agent.initial.copy()
    agent.state.adapter[7] += np.float32(3 * most)
    sent = agent.exchange.seal(agent.state, 1).outbox["0"]
    other.merge({"0/1/0": sent}, network.roster)
    assert other.metrics["merged"] == 1
    moved = other.exchange.rule.state["pool/total"][7] * 2.0**-40
    owed = agent.exchange.rule.state["residual"][7] * 2.0**-40
    assert moved == pytest.approx(most, rel=1e-5) and moved + owed == pytest.approx(3 * most, rel=1e-5)


@pytest.mark.parametrize("rule", ["epidemic", "average"])
@pytest.mark.filterwarnings("ignore:overflow encountered")
def test_an_agent_with_a_diverged_state_rolls_back_and_continues(tmp_path: Path, rule: str) -> None:
    """A state stored without the bounds may have diverged, and must not fail every round."""
    network = Neighbourhood(tmp_path, "gossip", "agents=2", f"exchange.rule={rule}")
    network.play(1)
    agent = network.open(0)
    agent.state.adapter = np.full_like(agent.initial, 1e30)
    if rule == "epidemic":
        agent.exchange.rule._anchor[:] = 1e30  # type: ignore[attr-defined]
    agent.commit()
    network.play(1)
    assert network.metrics[0]["refused/diverged"] == 2, "neither as it is nor as it was committed"
    network.play(1)
    assert "refused/diverged" not in network.metrics[0]
    assert np.abs(network.open(0).state.adapter - agent.initial).max() < 0.1


def test_a_merge_that_breaks_training_is_undone(tmp_path: Path) -> None:
    network = Neighbourhood(tmp_path, "gossip", "agents=2")
    network.play(1)
    agent = network.open(0)
    committed = agent.state.adapter.copy()
    agent.state.adapter = np.full_like(agent.initial, np.nan)
    agent.train(2)
    assert agent.metrics["refused/diverged"] == 1
    assert np.abs(agent.state.adapter - committed).max() < 0.1


@pytest.mark.integration
def test_an_agent_that_rolled_back_receives_the_lost_updates_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    network = Neighbourhood(tmp_path, "gossip", "agents=5", "topology=ring", "exchange.rule=epidemic")
    network.play(2)
    learn = Agent._learn

    def fail_once(agent: Agent, *arguments) -> dict[str, float]:
        if agent.number == 1 and "refused/diverged" not in agent.metrics:
            raise FloatingPointError("not finite")
        return learn(agent, *arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Agent, "_learn", fail_once)
        network.play(1)
    assert network.open(1).exchange.rule.seen.is_new(0, 2)  # type: ignore[attr-defined]
    network.play(4)
    assert not network.open(1).exchange.rule.seen.is_new(0, 2)  # type: ignore[attr-defined]


@pytest.mark.integration
def test_the_defence_does_not_affect_honest_agents(tmp_path: Path) -> None:
    """None of them is cut or left out, so their adapters are the same to the bit."""
    shared = []
    for robust in ("none", "clip"):
        network = Neighbourhood(
            tmp_path / robust,
            DEFAULT,
            "learner.prompts=8",
            "tasks.split=disjoint",
            f"exchange.robust={robust}",
        )
        network.play(4)
        network.drain()
        shared.append(network.shared(0).tobytes())
    assert shared[0] == shared[1]
