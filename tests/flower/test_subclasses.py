"""Subclasses of `GossipStrategy` behave as the same subclasses of FedAvg do."""

import numpy as np
import pytest
from flwr.app import Array, ArrayRecord, ConfigRecord, MetricRecord
from flwr.serverapp.strategy import FedAvg, FedProx, Result, Strategy
from gossip_app import INITIAL, assert_close, create_grid, run, to_arrays, to_record

from symphony_fl.flower import GossipError, GossipStrategy
from symphony_fl.flower.baseline import CountingGrid
from symphony_fl.flower.protocol import KEY, Request, decode_record


class Schedule(FedAvg):
    def configure_train(self, server_round, arrays, config, grid):
        config["norm"] = round(float(np.abs(arrays["weight"].numpy()).mean()), 4)
        self.fraction_train = 1.0 if server_round < 3 else 0.5
        return super().configure_train(server_round, arrays, config, grid)


class Filter(FedAvg):
    def aggregate_train(self, server_round, replies):
        def is_good(reply):
            metrics = next(iter(reply.content.metric_records.values()))
            return (
                metrics["num-examples"] != 2 and reply.content["arrays"]["bn.running_var"].numpy()[0] < 0.1025
            )

        return super().aggregate_train(server_round, list(filter(is_good, replies)))


class Reweight(FedAvg):
    def aggregate_train(self, server_round, replies):
        for reply in replies:
            reply.content["metrics"]["num-examples"] = 1
        return super().aggregate_train(server_round, replies)


class Shrink(FedAvg):
    def aggregate_train(self, server_round, replies):
        arrays, metrics = super().aggregate_train(server_round, replies)
        arrays["weight"] = Array(0.9 * arrays["weight"].numpy())
        return arrays, metrics


class PickLargest(FedAvg):
    def aggregate_train(self, server_round, replies):
        return max(replies, key=lambda reply: reply.content["metrics"]["num-examples"]).content[
            "arrays"
        ], None


class OwnLoop(FedAvg):
    def start(self, grid, initial_arrays, num_rounds=3, timeout=60):
        result = Result(arrays=initial_arrays)
        for number in range(1, num_rounds):  # stops a round early
            replies = grid.send_and_receive(self.configure_train(number, result.arrays, ConfigRecord(), grid))
            result.arrays = self.aggregate_train(number, replies)[0] or result.arrays
        return result


def with_gossip(custom):
    return type("Gossip", (custom, GossipStrategy), {})


@pytest.mark.parametrize("custom", [Schedule, Filter, Reweight, Shrink, PickLargest, OwnLoop])
@pytest.mark.parametrize("rule", ["epidemic", "tree", "average"])
def test_subclass_gives_the_result_of_fedavg(custom, rule):
    ours, theirs = create_grid(), create_grid()
    actual = to_arrays(run(with_gossip(custom)(rule=rule, density=1), ours).arrays)
    expected = to_arrays(run(custom(), theirs).arrays)
    for arrays in (actual, expected):
        del arrays["bn.num_batches_tracked"]  # FedAvg makes it a float
    assert_close(actual, expected)
    assert {key: config for key, (_, config) in ours.seen.items()} == {
        key: config for key, (_, config) in theirs.seen.items()
    }


@pytest.mark.parametrize(("custom", "warns"), [(Filter, False), (OwnLoop, False), (Shrink, True)])
def test_only_changed_models_travel_whole(custom, warns, caplog):
    strategy = with_gossip(custom)(density=0.05)
    run(strategy, create_grid())
    assert ("download whole models" in caplog.text) == warns
    assert (strategy.traffic.received > 3 * strategy.traffic.bootstrap) == warns


def test_a_loop_that_ends_between_fetches_returns_the_current_model():
    results = [run(with_gossip(OwnLoop)(fetch_every=every), create_grid()) for every in (1, 3)]
    assert np.array_equal(*(result.arrays["weight"].numpy() for result in results))


def test_filter_sees_other_records_and_never_a_restart():
    seen = []

    class Inspect(GossipStrategy):
        def aggregate_train(self, server_round, replies):
            for reply in replies:
                seen.append(list(reply.content))
                del reply.content["extra"], reply.content["sketch"]
            return super().aggregate_train(server_round, replies)

    def add_records(message, context, call_next):
        reply = call_next(message, context)
        reply.content["extra"], reply.content["sketch"] = MetricRecord({"a": 1}), ArrayRecord([np.ones(2)])
        return reply

    def restart(message, deliver):
        request = decode_record(message.content, Request)
        if (request.through, message.metadata.dst_node_id, request.setup) == (1, 2, None):
            grid.start_node(2, 1)
        return deliver(message)

    grid = create_grid(mods=[add_records])
    grid.intercept = restart
    run(Inspect(fraction_evaluate=0.0), grid, 2)
    assert len(seen) == 8 and all(sorted(names) == ["arrays", "extra", "metrics", "sketch"] for names in seen)
    assert KEY in grid.contexts[2].state


def test_start_with_other_names_is_told_what_to_change():
    class Renamed(GossipStrategy):
        def start(self, network, model, rounds):
            return Strategy.start(self, network, model, rounds)

    with pytest.raises(GossipError, match="must name its parameters grid, initial_arrays and num_rounds"):
        run(Renamed(), create_grid())


def test_proximal_mu_reaches_clients_as_under_fedprox():
    ours, theirs = create_grid(), create_grid()
    run(GossipStrategy(proximal_mu=0.1), ours, 1), run(FedProx(proximal_mu=0.1), theirs, 1)
    assert ours.seen["train", 1, 0][1] == theirs.seen["train", 1, 0][1] != {"server-round": 1}


def test_should_stop_is_passed_to_a_flower_that_has_it(monkeypatch):
    start, received = Strategy.start, []

    def newer_start(self, *arguments, should_stop=None):
        received.append(should_stop)
        return start(self, *arguments)

    monkeypatch.setattr(Strategy, "start", lambda self, *arguments: None)
    with pytest.raises(GossipError, match="Flower 1.43"):
        run(GossipStrategy(), create_grid(), 1, should_stop=bool)
    monkeypatch.setattr(Strategy, "start", newer_start)
    run(GossipStrategy(), create_grid(), 1, should_stop=bool)
    assert received == [bool]


def test_baseline_bytes_separate_each_first_model():
    grid, size = CountingGrid(create_grid(step=lambda arrays, _: arrays)), to_record(INITIAL).count_bytes()
    run(FedAvg(fraction_evaluate=0.0), grid, 1)
    assert (grid.traffic.bootstrap, grid.traffic.sent, grid.traffic.received) == (4 * size, 4 * size, 0)
