"""Memory and the shared reward in an agent's life, on the real embedded model, without Flower."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from clients.agents.agent import Agent
from clients.home.home import Home
from clients.protocol.report import Report
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe

PAIR = ("agents=2", "rounds=4", "learner.prompts=8", "tasks.skills=[reverse,sort]")
PLAY = (
    "memory=episodic",
    "memory=episodic",
    "memory.capacity=500",
    "curriculum=learnability",
    "selfplay=cells",
    "selfplay.bootstrap=150",
    "selfplay.bootstrap_batch=16",
)


def _open(folder: Path, number: int, recipe: Recipe) -> Agent:
    return Agent(Home(folder / str(number)), number, recipe, "a-run")


def _rounds(folder: Path, *overrides: str, rounds: int = 3) -> tuple[np.ndarray, list[Report]]:
    """Agent 0's adapter after some rounds with agent 1's mail; every message opens the homes anew."""
    recipe = load_recipe("smoke", [*PAIR, *overrides])
    roster = {}
    for number in (0, 1):
        agent = _open(folder, number, recipe)
        roster[number] = agent.did
        agent.close()
    reports = []
    for round in range(1, rounds + 1):
        outboxes = {}
        for number in (0, 1):
            agent = _open(folder, number, recipe)
            outboxes[number] = (report := agent.train(round)).outbox
            agent.close()
            reports += [report] if number == 0 else []
        for number in (0, 1):
            agent = _open(folder, number, recipe)
            agent.merge({f"{1 - number}/{round}/0": outboxes[1 - number]["0"]}, roster)
            agent.close()
    return _open(folder, 0, recipe).state.adapter, reports


@pytest.fixture(scope="module")
def alone(tmp_path_factory: pytest.TempPathFactory) -> np.ndarray:
    """Agent 0's adapter with neither memory nor shared reward."""
    return _rounds(tmp_path_factory.mktemp("alone"))[0]


@pytest.mark.integration
def test_the_shared_reward_changes_the_update_by_its_weight_only(tmp_path: Path, alone: np.ndarray) -> None:
    zero, reports = _rounds(tmp_path / "zero", "reward=shared", "reward.use=baseline", "reward.weight=0")
    half, _ = _rounds(tmp_path / "half", "reward=shared", "reward.use=baseline", "reward.weight=0.5")
    assert np.array_equal(alone, zero), "a weight of 0 is the paper's local reward alone, to the bit"
    assert not np.array_equal(zero, half)
    told = reports[2].metrics
    assert 0 <= told["reward_shared/reverse"] <= 1 and 0 <= told["reward_shared/sort"] <= 1
    assert "reward_shared/sort" not in reports[0].metrics, "nothing was heard before the first round"


def test_interpolation_keeps_a_share_of_the_same_training(tmp_path: Path) -> None:
    changes = []
    for share in (1, 0.5):
        recipe = load_recipe("smoke", [*PAIR, "strategy=isolated", f"learner.interpolation={share}"])
        for round in (1, 2):
            agent = _open(tmp_path / str(share), 0, recipe)
            agent.train(round)
            agent.close()
        changes.append(agent.state.adapter - agent.initial)
    whole, half = changes
    assert np.linalg.norm(half - whole / 2) < 0.01 * np.linalg.norm(whole)


def test_a_liar_is_cut_off_by_the_honest(tmp_path: Path) -> None:
    """Agent 0 of a ring of four hears 1 and 3: of three values the middle one counts."""
    recipe = load_recipe(
        "smoke", [*PAIR[1:], "agents=4", "tasks.split=all", "reward=shared", "reward.use=baseline"]
    )
    agents = [_open(tmp_path, number, recipe) for number in range(4)]
    roster = {agent.number: agent.did for agent in agents}
    mail = {"1/1/0": agents[1].train(1).outbox["0"]}
    honest = [agents[0].train(1).metrics["reward/reverse"], agents[1].metrics["reward/reverse"]]
    agents[3].train(1)
    agents[3].earned = {"reverse": (1e6, 8), "sort": (-1e6, 8)}
    lie = agents[3].exchange.seal(agents[3].state, 1, agents[3]._build_reward_reports(1))
    assert agents[0].merge(mail | {"3/1/0": lie.outbox["0"]}, roster) is None
    assert agents[0].metrics["merged"] == 2
    value = agents[0].reward.value(2, "reverse")
    assert value is not None and min(honest) - 1e-6 <= value <= max(honest) + 1e-6


@pytest.mark.integration
def test_self_play_remembers_and_repeats_a_killed_round(tmp_path: Path) -> None:
    recipe = load_recipe("smoke", [*PAIR, *PLAY])
    agent = _open(tmp_path, 0, recipe)
    first = agent.train(1)
    assert agent.memory is not None and agent.memory.newest() == 1 and len(agent.memory) > 0
    assert 0 < first.metrics["proposals/valid"] <= 1 and first.metrics["difficulty"] >= 1
    agent.learn_round(
        2, agent.recipe.learner.steps
    )  # killed between the memory's transaction and the home's commit
    assert agent.memory.newest() == 2
    agent.close()
    agent = _open(tmp_path, 0, recipe)
    assert agent.memory is not None and agent.memory.newest() == 1, "what the home does not know is forgotten"
    killed = agent.train(2).adapter
    agent.close()
    calm = _open(tmp_path / "calm", 0, recipe)
    calm.train(1)
    assert calm.train(2).adapter == killed


@pytest.mark.integration
def test_replay_and_curriculum_draw_from_memory(tmp_path: Path, alone: np.ndarray) -> None:
    plain, _ = _rounds(tmp_path / "plain", "memory=episodic", "memory.capacity=500")
    replayed, _ = _rounds(tmp_path / "replay", "memory=episodic", "memory.capacity=500", "memory.replay=0.5")
    learnable, _ = _rounds(
        tmp_path / "learnable", "memory=episodic", "memory.capacity=500", "curriculum=learnability"
    )
    assert np.array_equal(plain, alone), "remembering alone changes nothing"
    assert not np.array_equal(plain, replayed) and not np.array_equal(plain, learnable)


NEEDS = (
    "tasks.split=disjoint",
    "reward=shared",
    "reward.use=curriculum",
    "reward.probes=4",
    "reward.probed=2",
)


def _second_round(folder: Path, told: dict[str, tuple[float, int]] | None, *overrides: str) -> np.ndarray:
    """Agent 0's adapter after its second round, having heard what agent 1 said it earned in the first, if anything.

    What agent 1 changed is the same whatever it said.
    """
    recipe = load_recipe("smoke", [*PAIR, *PLAY, *NEEDS, *overrides])
    agents = [_open(folder, number, recipe) for number in (0, 1)]
    roster = {agent.number: agent.did for agent in agents}
    for agent in agents:
        agent.train(1)
    agents[1].earned = told or {}
    sealed = agents[1].exchange.seal(agents[1].state, 1, agents[1]._build_reward_reports(1))
    agents[0].merge({"1/1/0": sealed.outbox["0"]}, roster)
    agents[0].train(2)
    adapter = agents[0].state.adapter
    for agent in agents:
        agent.close()
    return adapter


@pytest.mark.integration
def test_what_others_report_moves_an_agent_with_skills_of_its_own(tmp_path: Path) -> None:
    """The split is disjoint: agent 0 has `reverse`, agent 1 has `sort`. The other agent's reward in `sort`
    decides how much agent 0 practises it.
    """
    lacking = {"reverse": (1.0, 8), "sort": (0.0, 8)}
    reach = ("reward.reach=network", "reward.weight=0.6")
    needed = _second_round(tmp_path / "needed", lacking, *reach)
    content = _second_round(tmp_path / "content", {"reverse": (0.0, 8), "sort": (1.0, 8)}, *reach)
    assert not np.array_equal(needed, content)
    off = _second_round(tmp_path / "off", lacking, "reward.reach=network", "reward.weight=0")
    alone = _second_round(tmp_path / "alone", None, "reward.reach=network", "reward.weight=0")
    assert np.array_equal(off, alone), "with a weight of 0 nothing that is said matters"


def test_a_weight_of_0_is_the_local_reward_to_the_bit(tmp_path: Path) -> None:
    told = {"reverse": (0.3, 8), "sort": (0.1, 8)}
    zero = _second_round(tmp_path / "zero", told, "reward.reach=network", "reward.weight=0")
    recipe = load_recipe("smoke", [*PAIR, *PLAY, "tasks.split=disjoint"])
    agents = [_open(tmp_path / "local", number, recipe) for number in (0, 1)]
    roster = {agent.number: agent.did for agent in agents}
    outboxes = [agent.train(1).outbox for agent in agents]
    agents[0].merge({"1/1/0": outboxes[1]["0"]}, roster)
    agents[0].train(2)
    assert np.array_equal(agents[0].state.adapter, zero)
