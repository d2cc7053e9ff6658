"""Whole runs with in-network aggregation: real server, agents and state directories."""

import pytest
from in_this_process import run_here
from loopback import real_agents

from clients.protocol.messages import IS_RESULT, ROUND, config_value
from strategies.tree_gossip import TreeGossip

SMALL = """
    exchange.rule=tree exchange.rule.fan_in=2 exchange.selection=cyclic exchange.selection.density=0.5 agents=5 rounds=3
    learner.steps=1 learner.prompts=4 learner.samples=4 tasks.held_out=2 tasks.evaluate_every=2 adapter.rank=2
    tracking.plots=false tracking.agents=false memory=episodic curriculum=learnability reward=shared
""".split()


def get_digest(result):
    (digest,) = set(result["adapter_digests"].values())
    assert len(result["adapter_digests"]) == result["agents"] and not result["refused"]
    return digest


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory):
    return run_here("given_tasks", SMALL, tmp_path_factory.mktemp("tree") / "run")


@pytest.mark.integration
def test_agents_share_one_state_and_the_networks_reward(undisturbed):
    assert get_digest(undisturbed) and undisturbed["parts"]["exchange"]["merged"] == 5
    assert undisturbed["parts"]["shared reward"]["mean"] > 0
    assert undisturbed["samples"] == 5 * 3 * 16
    assert undisturbed["bytes_busiest_agent"] > 2 * undisturbed["bytes_sent_per_agent"]


@pytest.mark.integration
@pytest.mark.parametrize("moment", ["before the sums", "after the sums", "after delivery"])
@pytest.mark.parametrize("round", [2, 3])
def test_an_interrupted_run_resumes_to_the_same_adapter(undisturbed, moment, round, tmp_path, monkeypatch):
    name = "aggregate_evaluate" if moment == "after delivery" else "_finish_exchange"
    original = getattr(TreeGossip, name)

    def interrupt(self, number, *arguments):
        if number == round and moment == "before the sums":
            raise KeyboardInterrupt
        result = original(self, number, *arguments)
        if number == round:
            raise KeyboardInterrupt
        return result

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(TreeGossip, name, interrupt)
        run_here("given_tasks", SMALL, tmp_path)
    assert get_digest(run_here("given_tasks", SMALL, tmp_path)) == get_digest(undisturbed)


@pytest.mark.integration
@pytest.mark.parametrize("root_fails", [False, True])
def test_a_relay_that_dies_holding_updates_loses_none(root_fails, tmp_path):
    honest, failed = real_agents(tmp_path), set()

    def handle(agent, message):
        reply = honest(agent, message)
        if (
            message.metadata.message_type == "query.sum"
            and config_value(message.content, IS_RESULT, bool) == root_fails
        ):
            if (round := config_value(message.content, ROUND, int)) not in failed:
                failed.add(round)
                raise ConnectionError("the relay died before replying")
        return reply

    result = run_here("given_tasks", SMALL, tmp_path, handle)
    assert failed == {1, 2, 3} and result["parts"]["exchange"]["merged"] == 5
    extended = run_here(
        "given_tasks", [*SMALL, "rounds=4"], tmp_path
    )  # the root's lost results are still stored
    assert get_digest(extended) != get_digest(result)


@pytest.mark.integration
def test_bytes_per_agent_do_not_grow_with_the_network(tmp_path):
    idle = [*SMALL, "rounds=1", "learner.steps=0", "exchange.rule.fan_in=8", "reward=local"]
    small, large = (run_here("given_tasks", [*idle, f"agents={n}"], tmp_path / str(n)) for n in (4, 24))
    assert large["bytes_sent_per_agent"] < 1.6 * small["bytes_sent_per_agent"]


def test_agents_that_learn_alone_ignore_an_inherited_tree(tmp_path):
    alone = (
        "strategy=isolated selfplay=none reward=local agents=2 rounds=1 learner.steps=1 tracking.plots=false"
    )
    result = run_here("scalable", [*alone.split(), "tasks.held_out=2"], tmp_path)
    assert len(set(result["adapter_digests"].values())) == 2
