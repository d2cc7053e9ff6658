"""Autonomous agents on a simulated clock and network."""

import numpy as np
import pytest
from simulated_loops import OPERATOR_KEY, Network

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.exchange.replication.packets import seal_stop
from symphony_fl.refusals import UnknownSender, WrongRun


@pytest.mark.parametrize("loss", [0.0, 0.2])
def test_every_update_counts_once(tmp_path, loss):
    network = Network(tmp_path, "rounds=6", loss=loss)
    network.finish()
    network.assert_counted_once()
    assert len(network.sent) == 24
    assert all(loop.backlog.count() == (7, 0) for loop in network.loops.values())
    assert len(list(tmp_path.glob("*/adapter/adapter_model.safetensors"))) == 4


@pytest.mark.integration
def test_restart_partition_and_permanent_loss(tmp_path):
    network = Network(tmp_path, "rounds=12")
    network.run_to_round(2)
    network.kill(1)
    network.run_to_round(4)
    network.start(1)
    network.sides = {2: "b", 3: "b"}
    network.run_to_round(8)
    assert network.loops[0].inventory != network.loops[2].inventory
    network.sides = {}
    network.run_until(lambda: network.loops[0].inventory == network.loops[3].inventory)
    network.kill(3)
    network.finish()
    network.assert_counted_once()


def test_survivors_connect_across_two_dead_neighbours(tmp_path):
    network = Network(tmp_path, "rounds=4")
    network.kill(1)
    network.kill(3)
    network.finish()
    network.assert_counted_once()


def test_partitions_that_finished_separately_export_again(tmp_path):
    network = Network(tmp_path, "rounds=3")
    network.sides = {2: "b", 3: "b"}
    network.run_until(lambda: all(loop.final for loop in network.loops.values()))
    network.sides = {}
    network.finish()
    network.assert_counted_once()
    assert len({path.read_bytes() for path in tmp_path.glob("*/adapter/adapter_model.safetensors")}) == 1


@pytest.mark.integration
@pytest.mark.parametrize("robust", ["none", "clip", "median"])
def test_checkpoints_bound_storage_without_changing_the_state(tmp_path, robust):
    network = Network(
        tmp_path, "rounds=11", "strategy.window=2", f"exchange.robust={robust}", "strategy.max_backlog=4"
    )
    network.kill(3)
    network.finish()
    network.assert_counted_once()
    loop = network.loops[0]
    assert loop.exchange.checkpoint.info[:2] == (8, 24) and len(loop.agent.state.held) == 9
    assert loop.backlog.count() == (4, 9)


@pytest.mark.integration
@pytest.mark.parametrize("sides", [{3: "b"}, {2: "b", 3: "b"}, {1: "b", 2: "c", 3: "d"}])
def test_partition_longer_than_the_window_converges(tmp_path, sides):
    network = Network(tmp_path, "rounds=12", "strategy.window=2")
    network.sides = sides
    network.run_to_round(8)
    network.sides = {}
    network.finish()


def test_long_absent_agent_adopts_the_checkpoint_and_trains_on(tmp_path):
    network = Network(tmp_path, "strategy.open_ended=true", "rounds=1", "strategy.window=3", "agents=3")
    network.kill(2)
    network.run_to_round(13)
    network.start(2)
    network.run_until(lambda: network.loops[2].agent.state.round > 13)
    assert '"checkpoints_adopted": 1' in "".join(network.loops[2].backlog.collect(0))
    network.loops[2].replicator.accept_stop(seal_stop(OPERATOR_KEY, network.loops[0].exchange.session.run))
    network.finish()


def test_only_the_operators_stop_spreads_and_it_survives_a_restart(tmp_path):
    network = Network(tmp_path, "strategy.open_ended=true")
    network.run_to_round(2)
    first, run = network.loops[0], network.loops[0].exchange.session.run
    with pytest.raises(UnknownSender):
        first.replicator.accept_stop(seal_stop(first.agent.key, run))
    with pytest.raises(WrongRun):
        first.replicator.accept_stop(seal_stop(OPERATOR_KEY, bytes(16)))
    first.replicator.accept_stop(seal_stop(OPERATOR_KEY, run))
    network.finish()
    network.kill(2)
    network.start(2)
    assert {loop.ended_by for loop in network.loops.values()} == {"stop"}


def test_deadline_ends_the_run(tmp_path):
    network = Network(tmp_path, "agents=2")
    for loop in network.loops.values():
        loop.assignment.deadline = 3.5
    network.finish()
    assert {(loop.ended_by, loop.agent.state.round) for loop in network.loops.values()} == {("time", 3)}


def test_paused_agents_forward_updates_and_cost_no_timeout(tmp_path):
    network = Network(tmp_path, "rounds=3", "strategy.max_wait=20")
    network.paused = {1, 3}
    network.run_until(lambda: network.loops[0].final)
    assert network.now < network.recipe.strategy.max_wait and network.loops[1].agent.state.round == 0
    network.assert_counted_once()
    network.paused = set()
    network.finish()


def test_equivocated_updates_count_nowhere(tmp_path):
    network = Network(
        tmp_path, "rounds=3", "adversary.agents=[3]", "adversary.attack=equivocate", "learner.prompts=16"
    )
    network.finish()
    network.assert_counted_once(authors=range(3))


def test_shared_reward_covers_the_skills_of_distant_agents(tmp_path):
    network = Network(tmp_path, "rounds=4", "memory=episodic", "curriculum=learnability", "reward=shared")
    network.finish()
    skill = network.recipe.skills_of(2)[0]
    values = {loop.agent.reward.value(5, skill) for loop in network.loops.values()}
    assert len(values) == 1 and None not in values


@pytest.mark.parametrize(
    "override",
    [
        "exchange.transport=superlink",
        "exchange.rule=average",
        "exchange.rule.hops=4",
        "learner.schedule=linear",
    ],
)
def test_unsupported_options_are_rejected(override):
    with pytest.raises(RecipeError, match=override.partition("=")[0]):
        check_recipe(load_recipe("autonomous", ["strategy.open_ended=true", override]))


TREE = """
    exchange.rule=tree exchange.rule.fan_in=2 exchange.selection=dense exchange.codec=float32 exchange.robust=none
    agents=5
""".split()


def assert_nothing_is_lost(network):
    """Each agent's changes are in the shared state or in its own residual, never in both."""
    exchange, total = network.loops[0].exchange, 0
    for loop in network.loops.values():
        for status, data in loop.exchange.contributions.values():
            if status == "acknowledged":
                total = total + exchange.format.read_values(data)[1] / network.recipe.agents
    assert np.any(total)
    np.testing.assert_allclose(network.loops[0].agent.state.adapter - exchange.initial, total, atol=1e-6)


@pytest.mark.parametrize("loss", [0.0, 0.1])
def test_tree_rounds_have_one_complete_result(tmp_path, loss):
    network = Network(tmp_path, *TREE, "rounds=4", "strategy.max_wait=30", loss=loss)
    network.finish()
    assert_nothing_is_lost(network)
    read = network.loops[0].exchange.format.read_contributors
    if not loss:  # lost heartbeats can make an agent act as a second root
        assert [len(read(data)) for data in network.sent.values()] == [5] * 4
        assert len({blob.author for blob in network.sent}) == 4


@pytest.mark.parametrize("position", [0, 1])
def test_tree_survives_a_relay_that_dies_holding_updates(tmp_path, position):
    network = Network(tmp_path, *TREE, "rounds=4")
    tree = network.loops[0].exchange.build_tree(2)
    relay = sorted(network.loops, key=tree.locate)[position]
    network.run_until(lambda: network.loops[relay].agent.state.round == 2)
    for _ in range(8):  # its children's updates arrive, but it does not get to sum them
        for number in network.loops.keys() - {relay}:
            network.loops[number].step()
        network.deliver()
    assert network.loops[relay].replicator.received
    network.kill(relay)
    network.run_until(lambda: any(blob.round == 3 for blob in network.sent))
    read = next(iter(network.loops.values())).exchange.format.read_contributors
    summed = set().union(*(read(data) for blob, data in network.sent.items() if blob.round == 2))
    assert summed >= network.loops.keys()
    network.start(relay)
    network.finish()
    assert_nothing_is_lost(network)


@pytest.mark.integration
def test_tree_heals_after_a_partition(tmp_path):
    network = Network(tmp_path, *TREE, "rounds=8")
    network.run_to_round(2)
    network.sides = {2: "b", 3: "b"}
    network.run_to_round(5)
    assert network.loops[0].inventory != network.loops[2].inventory
    network.sides = {}
    network.finish()
    assert_nothing_is_lost(network)


def test_tree_folds_checkpoints_and_stops_on_order(tmp_path):
    network = Network(tmp_path, *TREE, "strategy.open_ended=true", "strategy.window=2", "agents=3")
    network.paused = {2}
    network.run_to_round(7)
    network.paused = set()
    network.run_until(lambda: network.loops[2].agent.state.round > 7)
    network.loops[1].replicator.accept_stop(seal_stop(OPERATOR_KEY, network.loops[0].exchange.session.run))
    network.finish()
    assert network.loops[0].exchange.checkpoint.info.round >= 4


def test_agents_that_serve_requests_are_evaluated_before_their_first_round(tmp_path):
    network = Network(tmp_path, *"agents=2 rounds=4 ledger=true requests=true guests.most=1".split())
    network.run_to_round(1)
    network.join(2, sponsor=0)
    network.run_until(lambda: network.loops[2].round)
    assert all(loop.agent.ledger.capabilities() and not loop.final for loop in network.loops.values())
    assert network.loops[2].backlog.count() == (1, 0)  # the server gets no report of that evaluation
    network.kill(1)
    network.start(1)
    assert not network.loops[1]._needs_scores
    network.finish()
