"""A small ClientApp with weights and buffers, for tests of the drop-in."""

import random

import numpy as np
from flwr.app import Array, ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from local_grid import LocalGrid

from symphony_fl.flower import gossip_mod

INITIAL = {
    "weight": np.zeros((40, 50), np.float32),
    "bias": np.zeros(3, np.float64),
    "bn.running_var": np.ones(4, np.float32),
    "bn.num_batches_tracked": np.array(0),
}


def to_record(arrays):
    return ArrayRecord({name: Array(np.asarray(array)) for name, array in arrays.items()})


def to_arrays(record):
    return {name: array.numpy() for name, array in record.items()}


def draw_target(partition):
    return np.random.default_rng(0).normal(size=(40, 50)) + 0.1 * partition


def descend(arrays, partition):
    return arrays | {
        "weight": arrays["weight"] + 0.05 * np.tanh(draw_target(partition) - arrays["weight"]),
        "bias": 0.9 * arrays["bias"] + 0.01 * partition,
        "bn.running_var": 0.1 * arrays["bn.running_var"] + 0.001 * partition,
        "bn.num_batches_tracked": arrays["bn.num_batches_tracked"] + 2,
    }


def create_grid(nodes=4, step=descend, has_mod=True, mods=()):
    """Partition p has p + 1 examples. `grid.seen` maps (stage, round, partition) to the arrays and config."""
    app = ClientApp(mods=[gossip_mod(), *mods] if has_mod else [])
    grid = LocalGrid(app, nodes)
    grid.seen = {}

    def handle(message, context):
        partition, stage = context.node_config["partition-id"], message.metadata.message_type
        arrays, config = to_arrays(message.content["arrays"]), message.content["config"]
        grid.seen[stage, config["server-round"], partition] = arrays, dict(config)
        metrics = {"num-examples": partition + 1, "reward": 10.0 * config["server-round"] + partition}
        content = RecordDict({"metrics": MetricRecord(metrics)})
        if stage == "train":
            content["arrays"] = to_record(step(arrays, partition))
        return Message(content, reply_to=message)

    app.train()(handle)
    app.evaluate()(handle)
    return grid


def run(strategy, grid, rounds=5, initial=INITIAL, **arguments):
    random.seed(0)
    return strategy.start(grid, to_record(initial), rounds, **arguments)


def assert_close(actual, expected):
    assert list(actual) == list(expected)
    for name in expected:
        np.testing.assert_allclose(actual[name], expected[name], atol=1e-6, rtol=1e-6)
