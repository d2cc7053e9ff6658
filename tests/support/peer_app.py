"""A NumPy Flower app without gossip code, which also serves as an app folder's module."""

import os
import signal

import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg

SIZE = 2000
PROJECT = """
[tool.flwr.app.components]
serverapp = "peer_app:server"
clientapp = "peer_app:client"

[tool.flwr.app.config]
num-server-rounds = 3
step.size = 0.5
"""
client, server = ClientApp(), ServerApp()


def build_arrays():
    return ArrayRecord({"weight": Array(np.zeros(SIZE, np.float32)), "steps": Array(np.zeros(1, np.int64))})


def find_optimum(partition):
    return np.random.default_rng(partition).normal(size=SIZE).astype(np.float32)


@client.train()
def train(message, context):
    partition, config = context.node_config["partition-id"], message.content["config"]
    if config["server-round"] >= int(os.environ.get("DIE_IN_ROUND", 10**9)):
        os.kill(os.getpid(), signal.SIGKILL)
    weight, steps = (message.content["arrays"][name].numpy() for name in ("weight", "steps"))
    weight = weight + context.run_config["step.size"] * config.get("factor", 1.0) * (
        find_optimum(partition) - weight
    )
    arrays = ArrayRecord({"weight": Array(weight.astype(np.float32)), "steps": Array(steps + 1)})
    metrics = {
        "num-examples": partition + 1,
        "reward": float(partition),
        "seen": config.get("shared-reward", -1.0),
    }
    return Message(RecordDict({"arrays": arrays, "metrics": MetricRecord(metrics)}), reply_to=message)


@client.evaluate()
def evaluate(message, context):
    error = message.content["arrays"]["weight"].numpy() - find_optimum(context.node_config["partition-id"])
    metrics = MetricRecord({"num-examples": 1, "accuracy": float(np.mean(np.abs(error) < 1))})
    return Message(RecordDict({"metrics": metrics}), reply_to=message)


@server.main()
def main(grid, context):
    rounds, config = context.run_config["num-server-rounds"], ConfigRecord({"factor": 0.5})
    result = FedAvg().start(grid=grid, initial_arrays=build_arrays(), num_rounds=rounds, train_config=config)
    print("steps:", result.arrays["steps"].numpy()[0])
