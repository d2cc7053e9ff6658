"""A small Flower app under gossip, whose messages and client state can be recorded and replayed across releases."""

import numpy as np
from flwr.app import Array, ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.common.serde import recorddict_from_proto, recorddict_to_proto
from flwr.proto.recorddict_pb2 import RecordDict as ProtoRecordDict
from local_grid import LocalGrid

from symphony_fl.flower import GossipStrategy, gossip_mod

RULES = ("epidemic", "average", "tree")


def encode(content):
    return recorddict_to_proto(content).SerializeToString()


def decode(data):
    return recorddict_from_proto(ProtoRecordDict.FromString(data))


def create_grid():
    """Return three clients whose replies report a weighted sum of the model that they were given."""
    app = ClientApp(mods=[gossip_mod()])

    def handle(message, context):
        weight = message.content["arrays"]["weight"].numpy()
        metrics = {"num-examples": 1, "checksum": float(weight @ np.arange(weight.size))}
        content = RecordDict({"metrics": MetricRecord(metrics)})
        if message.metadata.message_type == "train":
            target = np.sin(np.arange(weight.size, dtype=np.float32) + context.node_config["partition-id"])
            content["arrays"] = ArrayRecord({"weight": Array(weight + 0.1 * (target - weight))})
        return Message(content, reply_to=message)

    app.train()(handle)
    app.evaluate()(handle)
    return LocalGrid(app, 3)


def record_transcript(rule, folder):
    """Write the first node's state before each message, the message, and its reply."""
    grid, folder = create_grid(), folder / rule
    folder.mkdir(parents=True)

    def record(message, deliver):
        state, request = encode(grid.contexts[1].state), encode(message.content)
        reply = deliver(message)
        if message.metadata.dst_node_id == 1:
            name = f"{len(list(folder.glob('*.state'))):02}-{message.metadata.message_type.replace('.', '+')}"
            for suffix, data in (("state", state), ("request", request), ("reply", encode(reply.content))):
                (folder / f"{name}.{suffix}").write_bytes(data)
        return reply

    grid.intercept = record
    GossipStrategy(rule=rule).start(grid, ArrayRecord({"weight": Array(np.zeros(200, np.float32))}), 3)
