"""Real agents, state directories and packets on a simulated clock and network."""

import random

import numpy as np
import pytest

from clients.agents.agent import Agent
from clients.autonomy.assignment import Assignment, read_assignment
from clients.autonomy.loop import AgentLoop
from clients.autonomy.tree_loop import TreeLoop
from clients.exchange.replicated import list_updates
from clients.home.home import Home
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.exchange.messages.envelope import read_again
from symphony_fl.exchange.replication.packets import seal_stop
from symphony_fl.exchange.rules.rule import Received
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.refusals import UnknownSender, WrongRun

OPERATOR_KEY = bytes(range(32))
SMALL = """
    strategy=autonomous exchange.transport=iroh exchange.robust=clip strategy.peer_timeout=8 strategy.max_wait=10
    learner.steps=1 learner.prompts=4 learner.samples=4 tasks.held_out=2 tasks.evaluate_every=5 adapter.rank=2
""".split()


class Network:
    def __init__(self, folder, *overrides, loss=0.0):
        self.folder, self.loss = folder, loss
        self.recipe = check_recipe(load_recipe("given_tasks", [*SMALL, *overrides]))
        self.now, self.rng = 0.0, random.Random(0)
        self.loops, self.paused, self.sides, self.sent = {}, set(), {}, {}
        numbers = range(self.recipe.agents)
        self.roster = {n: did_from_public_key(public_key_of(Home(folder / str(n)).key())) for n in numbers}
        for number in numbers:
            self.start(number)

    def start(self, number):
        agent = Agent(Home(self.folder / str(number)), number, self.recipe, "run")
        agent.admit(self.roster, b"")
        fresh = Assignment(operator=did_from_public_key(public_key_of(OPERATOR_KEY)))
        assignment = read_assignment(agent.home.folder) or fresh
        self.loops[number] = (TreeLoop if self.recipe.aggregates else AgentLoop)(
            agent, assignment, lambda: self.now, lambda: self.now
        )

    def kill(self, number):
        self.loops.pop(number).agent.close()

    def deliver(self):
        for sender, loop in self.loops.items():
            for peer, data in loop.replicator.poll(self.now).items():
                connected = peer in self.loops and self.sides.get(sender) == self.sides.get(peer)
                if connected and self.rng.random() >= self.loss:
                    assert self.loops[peer].replicator.receive(data, self.now) == sender

    def run_until(self, condition):
        for _ in range(600):
            if condition():
                return
            self.now += 1
            for _ in range(3):
                self.deliver()
            for number, loop in self.loops.items():
                loop.step(paused=number in self.paused)
                self.sent |= list_updates(loop.agent.state)
        raise AssertionError({n: (loop.phase, loop.agent.state.round) for n, loop in self.loops.items()})

    def run_to_round(self, round):
        self.run_until(lambda: self.loops[0].agent.state.round >= round)

    def finish(self):
        loops = self.loops.values()
        self.run_until(
            lambda: all(loop.final for loop in loops) and len({loop.inventory for loop in loops}) == 1
        )
        assert len({loop.final["adapter"] for loop in loops}) == 1
        assert all(
            loop.agent.home.load().adapter.tobytes() == loop.agent.state.adapter.tobytes() for loop in loops
        )

    def assert_counted_once(self, authors=range(8)):
        exchange = self.loops[0].exchange
        updates = [
            Received(blob.author, 0.0, blob.round, *read_again(data, exchange.session))
            for blob, data in sorted(self.sent.items())
            if blob.author in authors
        ]
        expected = exchange.new_rule().merge(exchange.initial, updates, 0)
        assert not np.array_equal(expected, exchange.initial)
        np.testing.assert_array_equal(self.loops[0].agent.state.adapter, expected)


@pytest.mark.parametrize("loss", [0.0, 0.2])
def test_every_update_counts_once(tmp_path, loss):
    network = Network(tmp_path, "rounds=6", loss=loss)
    network.finish()
    network.assert_counted_once()
    assert len(network.sent) == 24
    assert all(loop.backlog.count() == (7, 0) for loop in network.loops.values())
    assert len(list(tmp_path.glob("*/adapter/adapter_model.safetensors"))) == 4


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


def test_paused_agents_forward_updates_and_delay_nobody(tmp_path):
    network = Network(tmp_path, "rounds=3")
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
