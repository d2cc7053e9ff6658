"""Slow, absent and failing peers on a virtual clock."""

import tracemalloc

import numpy as np
import peer_app
import pytest
from flwr.app import Array, ArrayRecord, Message, MetricRecord, RecordDict
from flwr.serverapp.strategy import FedAvg
from unequal_fleet import ROUND_SECONDS, PeerFleet

from symphony_fl.flower import GossipError, GossipStrategy
from symphony_fl.mesh.progress import read_summary

ALL = (0, 1, 2)


@pytest.fixture
def build(tmp_path):
    def build(rounds, app=peer_app.client, timeout=3600, **arguments):
        strategy = GossipStrategy(**{"density": 1} | arguments)
        return PeerFleet(
            tmp_path, app, peer_app.build_arrays(), rounds, 3, strategy, {"step.size": 0.5}, timeout
        )

    return build


def assert_fedavg(fleet, rounds):
    """All peers end with FedAvg's weights, where `rounds` lists each round's clients."""
    fleet.finish()
    weight = np.zeros(peer_app.SIZE)
    for clients in rounds:
        optima = [peer_app.find_optimum(n) for n in clients]
        weight += 0.5 * (np.average(optima, axis=0, weights=[n + 1 for n in clients]) - weight)
    for index in fleet.loops:
        np.testing.assert_allclose(fleet.read_arrays(index)["weight"].numpy(), weight, atol=1e-5)


def test_a_slow_peer_is_awaited(build):
    fleet = build(3)
    fleet.slowdown[2] = 20
    assert_fedavg(fleet, [ALL] * 3)
    assert not fleet.loops[0].summary.warnings


def test_peers_with_their_values_in_files_agree_after_late_updates_and_checkpoints(build, monkeypatch):
    monkeypatch.setattr("symphony_fl.flower.scratch.MIN_BYTES", 1)
    monkeypatch.setattr("symphony_fl.flower.replica._CHUNK", 64)
    fleet = build(16, density=0.1, min_train_nodes=1, min_evaluate_nodes=1, min_available_nodes=1)
    fleet.run_to_round(3)
    fleet.offline.add(2)
    fleet.run_to_round(7)
    fleet.offline.clear()
    fleet.finish()
    replica = fleet.loops[0].replica
    replica.load_checkpoint(replica.checkpoint)  # it forgets its cached sums
    assert len(list((fleet.loops[0].folder / "scratch").iterdir())) == len(replica.stored) + 4
    assert len({fleet.read_arrays(index)["weight"].data for index in ALL}) == 1
    assert fleet.count_rounds(2) == [(16, 0, 0)] * 3


@pytest.mark.integration
def test_a_peer_holds_few_copies_of_a_large_model(tmp_path, monkeypatch):
    monkeypatch.setattr("symphony_fl.flower.scratch.MIN_BYTES", 1)
    monkeypatch.setattr("symphony_fl.flower.peer_loop.LARGE_MODEL_BYTES", 1)

    def app(message, context):
        arrays = ArrayRecord(
            {name: Array(one.numpy() + 1) for name, one in message.content["arrays"].items()}
        )
        return Message(
            RecordDict({"arrays": arrays, "metrics": MetricRecord({"num-examples": 1})}), reply_to=message
        )

    initial = ArrayRecord({f"w{n}": Array(np.zeros(100_000, np.float32)) for n in range(10)})
    tracemalloc.start()
    try:
        fleet = PeerFleet(tmp_path, app, initial, 11, peers=1)
        fleet.finish()
        assert tracemalloc.get_traced_memory()[1] < 7 * initial.count_bytes()
    finally:
        tracemalloc.stop()
    np.testing.assert_allclose(fleet.read_arrays()["w9"].numpy(), 11, atol=0.02)


def test_a_stuck_peer_costs_one_timeout(build):
    fleet = build(6, timeout=100)
    fleet.slowdown[2] = 1000
    fleet.run_to_round(6)
    assert 100 < fleet.now - 6 * ROUND_SECONDS < 200
    fleet.finish(0, 1)
    assert fleet.count_rounds()[2] == (0, 0, 6)


def test_failures_cost_their_round_and_stay_counted_after_a_checkpoint(build):
    fleet = build(11)
    fleet.failing |= {1: {2}, 2: {2, 3, 11}}
    assert_fedavg(fleet, [ALL, (0,), (0, 1), *[ALL] * 7, (0, 1)])
    assert fleet.loops[0].checkpoint.info.round == 5
    assert fleet.count_rounds() == [(11, 0, 0), (10, 1, 0), (8, 3, 0)]
    assert "in round 11: ZeroDivisionError" in read_summary(fleet.loops[2].folder).warnings[-1]


@pytest.mark.parametrize("options", [{}, {"density": 0.1}, {"density": 0.5, "selection": "cyclic"}])
def test_nan_and_a_failed_evaluation_are_survived(build, options):
    def app(message, context):
        reply = peer_app.client(message, context)
        if (context.node_config["partition-id"], message.content["config"]["server-round"]) == (0, 2):
            reply.content["arrays"]["weight"] = Array(
                np.full(peer_app.SIZE, np.nan)
            )  # an evaluation has none
        return reply

    fleet = build(3, app, **options)
    fleet.finish()
    assert fleet.count_rounds(1) == [(2, 1, 0), (3, 0, 0), (3, 0, 0)]
    assert "could not evaluate round 2: KeyError" in fleet.loops[0].summary.warnings[-1]


def test_repeated_failures_end_the_peer_with_the_cause(build):
    fleet = build(6)
    fleet.failing[2] = {2, 3, 4}
    with pytest.raises(ZeroDivisionError, match="a private row"):
        fleet.finish()
    assert fleet.loops[2].round == 3


def test_an_unsupported_app_is_explained_at_once(build):
    fleet = build(6, lambda message, context: message.content["fitins.parameters"])
    with pytest.raises(GossipError, match="NumPyClient"):
        fleet.run_to_round(1)


def test_a_run_that_trained_nothing_says_so(build):
    def app(message, context):
        message.content["config"]["factor"] = 0.0
        return peer_app.client(message, context)

    fleet = build(1, app)
    fleet.finish()
    assert "trained nothing" in fleet.loops[0].summary.warnings[0]


@pytest.mark.parametrize("name", ["min_train_nodes", "min_evaluate_nodes", "min_available_nodes"])
@pytest.mark.parametrize("after", [1, 3])
def test_rounds_wait_for_the_minimum_of_nodes(build, name, after):
    fleet = build(4, **{name: 3})
    fleet.run_to_round(after)
    fleet.run_for(ROUND_SECONDS / 2)
    fleet.suspended.add(2)
    fleet.run_for(200)
    assert fleet.loops[0].short_since and not fleet.loops[0].final
    fleet.suspended.clear()
    assert_fedavg(fleet, [ALL] * 4)


def test_the_last_rounds_wait_for_an_absent_peer(build):
    fleet = build(9)
    fleet.run_to_round(6)
    fleet.paused.add(2)
    fleet.run_for(3 * ROUND_SECONDS)
    fleet.paused.clear()
    assert_fedavg(fleet, [ALL] * 9)


def test_the_wait_for_a_lost_peer_is_not_renewed_when_rounds_get_longer(build):
    fleet = build(12)
    fleet.suspended.add(2)
    fleet.run_to_round(9)
    fleet.slowdown[0], began = 3, fleet.now
    fleet.finish(0, 1)
    assert fleet.now - began < 11 * ROUND_SECONDS


def test_a_peer_that_wakes_after_the_end_discards_its_round(build):
    fleet = build(4)
    fleet.run_to_round(1)
    fleet.run_for(ROUND_SECONDS / 2)
    fleet.suspended.add(2)
    fleet.finish(0, 1)
    fleet.suspended.clear()
    assert_fedavg(fleet, [ALL, *[(0, 1)] * 3])
    assert "trained in 1 of its 4 rounds (3 missed)" in fleet.loops[2].summary.warnings[0]


def test_updates_after_the_end_are_reported(build):
    fleet = build(2, min_train_nodes=1, min_evaluate_nodes=1, min_available_nodes=1)
    fleet.offline.add(2)
    fleet.finish(0, 1)
    fleet.offline.clear()
    fleet.finish()
    assert "arrived after the end" in fleet.loops[0].summary.warnings[-1]


def test_peers_sample_themselves_as_fedavg_would(tmp_path):
    strategy = FedAvg(fraction_train=0.5, fraction_evaluate=0.75)
    fleet = PeerFleet(tmp_path, peer_app.client, peer_app.build_arrays(), 6, 4, strategy, {"step.size": 0.5})
    fleet.finish()
    for stage, count in (("train", 2), ("evaluate", 3)):
        rounds = [loop.progress.metrics[stage] for loop in fleet.loops.values()]
        assert [sum(round in one for one in rounds) for round in range(1, 7)] == [count] * 6
    assert not fleet.loops[0].summary.warnings
