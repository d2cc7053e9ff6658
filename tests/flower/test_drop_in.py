"""The strategy and the mod on real ClientApps, compared with Flower's FedAvg."""

import copy
import random

import numpy as np
import pytest
from flwr.app import ArrayRecord, ConfigRecord
from flwr.serverapp.strategy import FedAvg
from gossip_app import INITIAL, assert_close, create_grid, descend, draw_target, run, to_arrays, to_record

from symphony_fl.flower import GossipError, GossipStrategy
from symphony_fl.flower.arrays import describe_arrays
from symphony_fl.flower.protocol import KEY, Reply, Request, decode_record, encode_record


@pytest.mark.parametrize("rule", ["epidemic", "average", "tree"])
@pytest.mark.parametrize("sampling", [{}, {"fraction_train": 0.4, "fraction_evaluate": 0.0}])
def test_dense_gossip_equals_fedavg_with_unequal_clients(rule, sampling):
    ours, theirs = create_grid(5), create_grid(5)
    config = {
        "train_config": ConfigRecord({"lr": 0.1, "tags": []}),
        "evaluate_config": ConfigRecord({"batch": 2}),
    }
    actual = run(GossipStrategy(rule=rule, density=1, **sampling), ours, 12, **config)
    expected = run(FedAvg(**sampling), theirs, 12, **config)
    assert_close(to_arrays(actual.arrays), to_arrays(expected.arrays))
    assert ours.seen.keys() == theirs.seen.keys()
    for key, (arrays, config) in theirs.seen.items():
        assert_close(ours.seen[key][0], arrays)
        assert ours.seen[key][1] == config
    for name in ("train_metrics_clientapp", "evaluate_metrics_clientapp"):
        for number, metrics in getattr(expected, name).items():
            assert dict(getattr(actual, name)[number]) == pytest.approx(dict(metrics))


@pytest.mark.integration
@pytest.mark.parametrize("topology", ["full", "ring", "random_pairs"])
def test_sparse_gossip_learns_and_keeps_buffers_valid(topology):
    grid = create_grid()
    arrays = to_arrays(run(GossipStrategy(topology), grid, 40).arrays)
    assert np.square(arrays["weight"] - draw_target(2)).mean() < 0.2
    assert {name: array.dtype for name, array in arrays.items()} == {n: a.dtype for n, a in INITIAL.items()}
    assert all((seen["bn.running_var"] > 0).all() for seen, _ in grid.seen.values())
    assert grid.contexts[1].state[KEY].count_bytes() < 2.5 * INITIAL["weight"].nbytes


def count_rounds(arrays, partition):
    return {"counts": arrays["counts"] + np.eye(8)[partition]}


COUNTS = {"counts": np.zeros(8, np.float32)}


def test_updates_travel_one_hop_per_round():
    grid = create_grid(6, count_rounds)
    run(GossipStrategy("ring"), grid, initial=COUNTS)
    for number, expected in ((3, [3, 3, 2, 1, 2, 3]), (5, [5] * 6)):
        counts = grid.seen["evaluate", number, 0][0]["counts"][:6]
        np.testing.assert_allclose(counts * 21 / np.arange(1, 7), expected, rtol=1e-5)


@pytest.mark.parametrize("seed", range(12))
def test_every_accepted_update_counts_once_despite_faults(seed):
    grid, rng, accepted = create_grid(5, count_rounds), random.Random(seed), np.zeros((15, 8))

    def intercept(message, deliver):
        node, request = message.metadata.dst_node_id, decode_record(message.content, Request)
        faults = ["request", "reply", "restart", "rollback", "new id", *[None] * 12]
        fault = rng.choice(faults) if request.through < 15 else None
        if node not in grid.contexts or fault == "request":
            return None
        partition, before = (
            grid.contexts[node].node_config["partition-id"],
            copy.deepcopy(grid.contexts[node].state),
        )
        reply = deliver(message)
        if fault == "reply":
            return None
        if decode_record(reply.content, Reply).packet:
            accepted[request.through, partition] = partition + 1
        if fault == "rollback":
            grid.contexts[node].state = before
        elif fault:
            del grid.contexts[node]
            grid.start_node(node + 10 * (fault == "new id"), partition)
        return reply

    grid.intercept = intercept
    result = run(GossipStrategy(["ring", "full", "one_peer_exponential"][seed % 3]), grid, 15, COUNTS)
    expected = (accepted / accepted.sum(axis=1, keepdims=True).clip(min=1)).sum(axis=0)
    for arrays in (to_arrays(result.arrays), *(grid.seen["evaluate", 15, index][0] for index in range(5))):
        np.testing.assert_allclose(arrays["counts"], expected, atol=1e-5)


@pytest.mark.parametrize("restarted", [{2}, {1, 2, 3, 4}])
def test_restarted_nodes_lose_no_round(restarted):
    grid, waiting = create_grid(), set(restarted)

    def intercept(message, deliver):
        node, request = message.metadata.dst_node_id, decode_record(message.content, Request)
        if (request.action, request.through) == ("train", 2) and node in waiting:
            waiting.remove(node)
            grid.start_node(node, node - 1)
        return deliver(message)

    grid.intercept = intercept
    strategy = GossipStrategy(density=1)
    assert_close(to_arrays(run(strategy, grid).arrays), to_arrays(run(FedAvg(), create_grid()).arrays))
    assert strategy.traffic.bootstrap == (4 + len(restarted)) * to_record(INITIAL).count_bytes()


def test_a_lost_update_leaves_no_residual():
    grid = create_grid()

    def intercept(message, deliver):
        reply = deliver(message)
        return (
            None
            if message.metadata.dst_node_id == 1 and decode_record(reply.content, Reply).packet
            else reply
        )

    grid.intercept = intercept
    stored = []
    run(
        GossipStrategy(),
        grid,
        2,
        evaluate_fn=lambda *_: stored.append(
            ["residual" in grid.contexts[node].state.get(KEY, ()) for node in (1, 2)]
        ),
    )
    assert stored[-1] == [False, True]


def test_a_stale_snapshot_is_not_returned_as_the_result():
    grid = create_grid()

    def intercept(message, deliver):
        if decode_record(message.content, Request).action == "fetch":
            grid.start_node(message.metadata.dst_node_id, 0)
        return deliver(message)

    grid.intercept = intercept
    with pytest.raises(GossipError, match="no node returned the final model"):
        run(GossipStrategy(rule="average"), grid, 2)


@pytest.mark.parametrize("topology", ["full", "ring"])
def test_the_backlog_of_an_absent_node_is_bounded(topology):
    grid, strategy, mailboxes = create_grid(5), GossipStrategy(topology, density=0.5), []
    grid.get_node_ids = lambda: [1, 2, 3, 4] if len(grid.seen) > 10 else [1, 2, 3, 4, 5]
    run(strategy, grid, 30, evaluate_fn=lambda *_: mailboxes.append(set(strategy._gossip.relay._mailboxes)))
    assert mailboxes[2] == {1, 2, 3, 4, 5} and mailboxes[-1] == {1, 2, 3, 4}


@pytest.mark.parametrize("rule", ["epidemic", "tree"])
def test_the_snapshot_equals_the_clients_models_without_a_fetch(rule):
    grid, models, strategy = create_grid(), [], GossipStrategy(rule=rule)
    result = run(strategy, grid, evaluate_fn=lambda _, arrays: models.append(to_arrays(arrays)))
    for number in range(1, 6):
        assert np.array_equal(models[number]["weight"], grid.seen["evaluate", number, 3][0]["weight"])
    assert np.array_equal(models[-1]["weight"], result.arrays["weight"].numpy())
    assert strategy.traffic.fetched == 0


@pytest.mark.parametrize(("rule", "fetches"), [("average", 3), ("epidemic", 0)])
def test_fetch_every_sets_the_rounds_of_evaluate_fn(rule, fetches):
    rounds, strategy = [], GossipStrategy(rule=rule, fetch_every=2)
    run(strategy, create_grid(), evaluate_fn=lambda number, _: rounds.append(number))
    assert rounds == [0, 2, 4, 5]
    assert strategy.traffic.fetched == fetches * (4 * 2003 + 24)


@pytest.mark.parametrize("arguments", [{}, {"density": 1, "codec": "int8"}])
@pytest.mark.parametrize("rounds", [3, 10])
def test_many_sampled_clients_cost_less_than_fedavg(arguments, rounds):
    ours, theirs = create_grid(20), create_grid(20)
    sampling = {"fraction_train": 0.25, "fraction_evaluate": 0.0}
    actual = run(GossipStrategy(**sampling, **arguments), ours, rounds).arrays["weight"].numpy()
    expected = run(FedAvg(**sampling), theirs, rounds).arrays["weight"].numpy()
    assert ours.bytes < theirs.bytes
    assert np.linalg.norm(actual - expected) < 0.1 * np.linalg.norm(expected)


def test_explicit_arguments_keep_their_meaning():
    for arguments, expected in (
        ({}, ("tree", "dense", 1, "int4")),
        ({"topology": "ring"}, ("epidemic", "dense", 1, "int4")),
        ({"density": 0.1}, ("epidemic", "topk", 0.1, "sign")),
        ({"step_size": 1.0}, ("epidemic", "topk", 0.05, "sign")),
        ({"density": 1}, ("epidemic", "dense", 1, "float32")),
    ):
        run(strategy := GossipStrategy(**arguments), create_grid(12), 1)
        settings = strategy.settings
        assert (settings.rule, settings.selection, settings.density, settings.codec) == expected


def test_a_late_client_gets_the_window_of_the_shared_metric():
    grid = create_grid()
    grid.get_node_ids = lambda: [1, 2, 3, 4] if ("evaluate", 2, 2) in grid.seen else [1, 2, 3]
    run(GossipStrategy(shared_metric="reward"), grid, 3)
    assert grid.seen["train", 3, 3][1]["shared-reward"] == grid.seen["train", 3, 0][1]["shared-reward"]


def test_the_shared_metric_is_a_weighted_average_over_the_window():
    grid = create_grid()
    run(GossipStrategy(shared_metric="reward", window=2), grid)
    assert [grid.seen["train", number, 1][1].get("shared-reward") for number in (1, 2, 5)] == [None, 12, 37]


@pytest.mark.parametrize(("nodes", "rounds"), [(4, 2), (4, 20), (6, 20)])
def test_frozen_weights_and_constant_buffers_stay_exact(nodes, rounds):
    frozen = {
        "frozen": np.full(10_000, 0.3, np.float16),
        "ids": np.array([2**62 + 1]),
        "mask": np.array([True, False]),
        "empty": np.zeros((0, 2), np.float32),
    }
    arrays = to_arrays(run(GossipStrategy(), create_grid(nodes), rounds, INITIAL | frozen).arrays)
    assert arrays["weight"].any() and all(np.array_equal(arrays[name], frozen[name]) for name in frozen)


def test_statistics_are_found_in_unnamed_lists():
    record = ArrayRecord([np.ones((2, 3)), np.ones(3), np.zeros(3), np.zeros(3), np.ones(3), np.zeros(2)])
    assert [spec.name for spec in describe_arrays(record, ["5"]) if spec.is_buffer] == ["3", "4", "5"]


@pytest.mark.parametrize(
    "changes",
    [
        {"envelope": bytes(200)},
        {"buffers": b"x"},
        {"examples": 9.0},
        {"public_key": bytes(32)},
        {"buffers": bytes(10**6)},
    ],
)
def test_altered_packets_are_not_merged(changes):
    grid = create_grid(3, count_rounds)

    def intercept(message, deliver):
        answer = deliver(message)
        reply = decode_record(answer.content, Reply)
        if reply.packet and reply.partition == 2:
            answer.content[KEY] = encode_record(reply._replace(packet=reply.packet._replace(**changes)))
        return answer

    grid.intercept = intercept
    counts = run(GossipStrategy(), grid, 2, COUNTS).arrays["counts"].numpy()
    assert counts[1] > 0 and counts[2] == 0


@pytest.mark.parametrize(
    ("app", "arguments", "message"),
    [
        ({"has_mod": False}, {}, r"ClientApp\(mods=\[gossip_mod\(\)\]\)"),
        (
            {"step": lambda arrays, _: arrays | {"bias": np.zeros(4)}},
            {},
            r"shape mismatch: array 'bias' is \(4,\)",
        ),
        ({"step": lambda arrays, _: arrays | {"extra": np.zeros(4)}}, {}, r"unexpected \['extra'\]"),
        ({"step": lambda arrays, _: arrays | {"bias": np.full(3, np.nan)}}, {}, "'bias' contains NaN"),
        ({}, {"shared_metric": "rewrd"}, "needs the number 'rewrd'"),
        ({}, {"weighted_by_key": "rows"}, "needs the number 'rows'"),
        ({}, {"buffers": "nothing*"}, "matches no array"),
        ({}, {"topology": "rnig"}, "must be one of ring"),
        ({}, {"selection": "dense", "density": 0.1}, "contradicts"),
    ],
)
def test_errors_name_the_cause(app, arguments, message):
    with pytest.raises(GossipError, match=message):
        run(GossipStrategy(**arguments), create_grid(**app))


@pytest.mark.parametrize("fault", [None, "lost", "inflated"])
def test_a_deep_tree_equals_fedavg_despite_a_failing_relay(fault):
    grid, failures = create_grid(9), []

    def intercept(message, deliver):
        reply = deliver(message)
        if (
            fault
            and message.metadata.dst_node_id in (2, 7)
            and decode_record(message.content, Request).inputs
        ):
            failures.append(message)
            answer = decode_record(reply.content, Reply)
            reply.content[KEY] = encode_record(answer._replace(packet=answer.packet._replace(examples=1e6)))
            return reply if fault == "inflated" else None
        return reply

    grid.intercept = intercept
    strategy = GossipStrategy(rule="tree", fan_in=2, density=1, shared_metric="reward", window=1)
    assert_close(to_arrays(run(strategy, grid).arrays), to_arrays(run(FedAvg(), create_grid(9)).arrays))
    assert bool(failures) == bool(fault)
    assert grid.seen["evaluate", 5, 0][1]["shared-reward"] == pytest.approx(50 + 240 / 45)


@pytest.mark.integration
def test_a_sparse_tree_learns_with_flat_traffic():
    traffic = []
    for nodes in (4, 32):
        strategy = GossipStrategy(rule="tree", fraction_evaluate=0.0)
        arrays = to_arrays(run(strategy, create_grid(nodes, lambda arrays, _: descend(arrays, 0)), 30).arrays)
        assert np.square(arrays["weight"] - draw_target(0)).mean() < 0.1
        traffic.append((strategy.traffic.sent + strategy.traffic.received) / nodes)
    assert traffic[1] < 1.5 * traffic[0]


@pytest.mark.parametrize(
    "arguments", [{"rule": "tree", "topology": "ring"}, {"fan_in": 3}, {"rule": "tree", "selection": "topk"}]
)
def test_tree_options_that_conflict_are_rejected(arguments):
    with pytest.raises(GossipError, match="tree"):
        run(GossipStrategy(**arguments), create_grid())
