"""Apps that gossip cannot serve are rejected with their cause, before an update leaves a client."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
from flwr.app import Array, Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.client.mod import secaggplus_mod
from flwr.clientapp import ClientApp
from flwr.clientapp.mod import LocalDpMod, arrays_size_mod, fixedclipping_mod, message_size_mod
from flwr.server import Server, SimpleClientManager
from flwr.serverapp.strategy import FedAvg
from gossip_app import create_grid, run, to_record
from local_grid import LocalGrid

from symphony_fl.flower import GossipError, GossipStrategy, gossip_mod

LOCAL_DP = LocalDpMod(clipping_norm=1.0, sensitivity=1.0, epsilon=1.0, delta=0.1)


def add_noise(message, context, call_next):
    reply = call_next(message, context)
    for name, array in list(reply.content.get("arrays", {}).items()):
        reply.content["arrays"][name] = Array(array.numpy() + 5)
    return reply


def in_thread(message, context, call_next):
    with ThreadPoolExecutor() as pool:
        return pool.submit(call_next, message, context).result()


def train(mods, handler_mods=(), calls=None):
    app = ClientApp(mods=mods)

    @app.train(mods=list(handler_mods))
    def handle(message, context):
        if calls is not None:
            calls.append(context.node_id)
        records = {"arrays": to_record({"w": np.ones(8)}), "metrics": MetricRecord({"num-examples": 1})}
        return Message(RecordDict(records), reply_to=message)

    result = run(GossipStrategy(fraction_evaluate=0.0), LocalGrid(app, 2), 1, {"w": np.zeros(8)})
    return result.arrays["w"].numpy()


@pytest.mark.parametrize("mod", [add_noise, in_thread, LOCAL_DP, fixedclipping_mod])
@pytest.mark.parametrize("split", [1, 2])
def test_an_earlier_mod_is_rejected_before_training(mod, split):
    mods, calls = [mod, gossip_mod()], []
    with pytest.raises(GossipError, match="must be the first mod"):
        train(mods[:split], mods[split:], calls)
    assert not calls


def test_later_mods_change_the_update_and_loggers_may_come_first():
    assert (train([message_size_mod, arrays_size_mod, gossip_mod(), add_noise]) == 6).all()
    assert (train([in_thread, gossip_mod(allow_earlier_mods=True)]) == 1).all()
    assert train([gossip_mod(), LOCAL_DP]).std() > 0


@pytest.mark.parametrize("mods", [[], [gossip_mod()]])
def test_numpy_client_is_named(mods):
    class Client(NumPyClient):
        def fit(self, parameters, config):
            return parameters, 1, {}

    app = ClientApp(client_fn=lambda context: Client().to_client(), mods=mods)
    with pytest.raises(GossipError, match=r"NumPyClient.*Message API"):
        run(GossipStrategy(), LocalGrid(app, 2))


@pytest.mark.parametrize("mods", [[secaggplus_mod, gossip_mod()], [gossip_mod(), secaggplus_mod]])
def test_secure_aggregation_is_named(mods):
    with pytest.raises(GossipError, match=r"SecAgg\+ are not supported, because"):
        train(mods)


def test_legacy_server_is_named():
    with pytest.raises(GossipError, match="ServerAppComponents"):
        Server(client_manager=SimpleClientManager(), strategy=GossipStrategy()).fit(1, None)


def test_a_run_without_updates_warns(caplog):
    run(GossipStrategy(), create_grid(step=lambda arrays, partition: 1 / 0), 1)
    assert "No update was merged" in caplog.text


def omit_count(partitions, records=()):
    def mod(message, context, call_next):
        reply = call_next(message, context)
        if (
            context.node_config["partition-id"] in partitions
            and message.content["config"]["server-round"] % 2
        ):
            del reply.content["metrics"]["num-examples"]
            for name in records:
                del reply.content[name]
        return reply

    return mod


class Drop(FedAvg):
    def aggregate_train(self, server_round, replies):
        counted = [reply for reply in replies if "num-examples" in reply.content["metrics"]]
        return super().aggregate_train(server_round, counted)


class Fill(FedAvg):
    def aggregate_train(self, server_round, replies):
        for reply in replies:
            reply.content["metrics"].setdefault("num-examples", 7)
        return super().aggregate_train(server_round, replies)


@pytest.mark.parametrize(("custom", "records"), [(Drop, []), (Drop, ["arrays"]), (Fill, [])])
@pytest.mark.parametrize("rule", ["epidemic", "tree", "average"])
def test_a_reply_without_a_count_reaches_a_subclass(custom, records, rule):
    gossip = type("Gossip", (custom, GossipStrategy), {})(rule=rule, density=1, fraction_evaluate=0.0)
    actual, expected = (
        run(strategy, create_grid(mods=[omit_count({1}, records)])).arrays["weight"].numpy()
        for strategy in (gossip, custom(fraction_evaluate=0.0))
    )
    np.testing.assert_allclose(actual, expected, atol=1e-6)


def test_an_unfiltered_reply_without_a_count_is_reported(caplog):
    assert run(GossipStrategy(fraction_evaluate=0.0), create_grid(mods=[omit_count({1})]), 1).arrays
    assert "node 2: the train reply's MetricRecord needs the number 'num-examples'" in caplog.text
    with pytest.raises(GossipError, match="needs the number 'num-examples'"):
        run(GossipStrategy(), create_grid(mods=[omit_count(range(4))]))
