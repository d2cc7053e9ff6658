"""The ClientApp. Only its mod is specific to gossip."""

import torch
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from torch.utils.data import TensorDataset

from gossip_cnn.task import build_model, load_partition, measure_accuracy, train_model
from symphony_fl.flower import gossip_mod

app = ClientApp(mods=[gossip_mod()])


@app.train()
def train(message: Message, context: Context) -> Message:
    """Train the merged model on this client's partition."""
    config, node = context.run_config, context.node_config
    model, (data, _) = _load_model(message), _load_data(context)
    torch.manual_seed(hash((config["seed"], node["partition-id"], message.content["config"]["server-round"])))
    loss = train_model(model, data, config["local-epochs"], config["batch-size"], config["learning-rate"])
    metrics = MetricRecord({"loss": loss, "num-examples": len(data)})
    return Message(
        RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": metrics}), reply_to=message
    )


@app.evaluate()
def evaluate(message: Message, context: Context) -> Message:
    """Measure the merged model's accuracy on this client's validation set."""
    _, data = _load_data(context)
    metrics = MetricRecord(
        {"accuracy": measure_accuracy(_load_model(message), data), "num-examples": len(data)}
    )
    return Message(RecordDict({"metrics": metrics}), reply_to=message)


def _load_model(message: Message) -> torch.nn.Module:
    model = build_model()
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    return model


def _load_data(context: Context) -> tuple[TensorDataset, TensorDataset]:
    config, node = context.run_config, context.node_config
    return load_partition(
        node["partition-id"], node["num-partitions"], config["dirichlet-alpha"], config["seed"]
    )
