"""The ClientApp: one pass over this node's rows."""

import numpy as np
from flwr.app import Array, ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from gossip_classifier.task import compute_features, compute_statistics, list_labels, read_columns
from symphony_fl.flower import gossip_mod

app = ClientApp(mods=[gossip_mod()])


@app.train()
def train(message: Message, context: Context) -> Message:
    """Reply with the statistics of this node's rows."""
    config = context.run_config
    labels = list_labels(message.content["arrays"])
    texts, answers = _load_rows(context, labels)
    statistics = compute_statistics(
        compute_features(texts, config["encoder"], config["features"]), answers, labels
    )
    arrays = ArrayRecord({name: Array(value) for name, value in statistics.items()})
    metrics = MetricRecord({"num-examples": len(texts)})
    return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


def _load_rows(context: Context, labels: list[str]) -> tuple[np.ndarray, np.ndarray]:
    """Return the node's own file, or else its share of the labels in the run's file."""
    node = context.node_config
    config = context.run_config | node
    texts, answers = read_columns(config["data"], config["text-column"], config["label-column"])
    if unknown := set(answers) - set(labels):
        raise ValueError(f"{config['data']}: the run's `test` file lacks the labels {sorted(unknown)[:5]}")
    if "data" not in node:
        labels = labels[node["partition-id"] :: node["num-partitions"]]
    own = np.isin(answers, labels)
    if not own.any():
        raise ValueError(f"{config['data']}: has no rows for this node; add rows, or use fewer nodes")
    return texts[own], answers[own]
