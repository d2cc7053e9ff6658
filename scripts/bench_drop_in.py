"""Compare `GossipStrategy` with Flower's FedAvg, in one process and through Flower's serialization.

    python scripts/bench_drop_in.py accuracy      # scikit-learn's digits: accuracy, bytes and client state
    python scripts/bench_drop_in.py cost          # CPU time and peak memory per round, without training

`--gossip '{"topology": "ring"}' ...` sets the strategy's arguments, one JSON object per row.
"""

from __future__ import annotations

import argparse
import json
import logging
import sys
import time
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import torch
from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp.strategy import FedAvg, Strategy
from sklearn.datasets import load_digits
from sklearn.model_selection import train_test_split
from torch import nn

from symphony_fl.flower import GossipStrategy, gossip_mod

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests" / "support"))
from local_grid import LocalGrid

Options = dict[str, Any] | None  # of GossipStrategy; None selects FedAvg

MODELS: dict[str, Callable[[], nn.Module]] = {
    "mlp": lambda: nn.Sequential(
        nn.Linear(64, 256), nn.ReLU(), nn.Linear(256, 128), nn.ReLU(), nn.Linear(128, 10)
    ),
    "cnn": lambda: nn.Sequential(
        nn.Unflatten(1, (1, 8, 8)),
        *(nn.Conv2d(1, 16, 3, padding=1), nn.BatchNorm2d(16), nn.ReLU()),
        *(nn.Conv2d(16, 32, 3, stride=2, padding=1), nn.BatchNorm2d(32), nn.ReLU()),
        *(nn.Flatten(), nn.Linear(512, 64), nn.ReLU(), nn.Linear(64, 10)),
    ),
}


def _build_run(options: Options, train: Callable[[Message, Context], Message]) -> tuple[Strategy, ClientApp]:
    app = ClientApp(mods=[] if options is None else [gossip_mod()])
    app.train()(train)
    strategy = FedAvg if options is None else GossipStrategy
    return strategy(fraction_evaluate=0.0, **(options or {})), app


def _build_reply(message: Message, arrays: ArrayRecord, examples: int) -> Message:
    metrics = MetricRecord({"num-examples": examples})
    return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


def split_dirichlet(labels: np.ndarray, clients: int, seed: int, alpha: float = 0.5) -> list[np.ndarray]:
    """Return each client's rows. The shares of each class follow a Dirichlet distribution."""
    rng, owners = np.random.default_rng(seed), np.empty_like(labels)
    for label in np.unique(labels):
        rows = np.flatnonzero(labels == label)
        owners[rows] = rng.choice(clients, len(rows), p=rng.dirichlet([alpha] * clients))
    return [np.flatnonzero(owners == client) for client in range(clients)]


def measure_accuracy(name: str, options: Options, seed: int, clients: int, rounds: int) -> list[float]:
    """Return test accuracy, bytes without fetched models, fetched bytes, and client state over model size."""
    images, labels = load_digits(return_X_y=True)
    split = train_test_split(np.float32(images / 16), labels, stratify=labels, random_state=seed)
    x, test_x, y, test_y = map(torch.from_numpy, split)
    partitions = split_dirichlet(y.numpy(), clients, seed)
    torch.manual_seed(seed)
    model = MODELS[name]()

    def train(message: Message, context: Context) -> Message:
        client = context.node_config["partition-id"]
        rng = np.random.default_rng([seed, client, message.content["config"]["server-round"]])
        model.load_state_dict(message.content["arrays"].to_torch_state_dict())
        optimizer = torch.optim.SGD(model.parameters(), lr=0.05, momentum=0.9)
        rows = rng.permutation(partitions[client])
        for batch in np.array_split(rows, -(-len(rows) // 32)):
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(x[batch]), y[batch]).backward()
            optimizer.step()
        return _build_reply(message, ArrayRecord(model.state_dict()), len(rows))

    strategy, app = _build_run(options, train)
    grid, initial = LocalGrid(app, clients), ArrayRecord(model.state_dict())
    model.load_state_dict(strategy.start(grid, initial, rounds).arrays.to_torch_state_dict())
    accuracy = (model.eval()(test_x).argmax(1) == test_y).float().mean().item()
    fetched = strategy.traffic.fetched if isinstance(strategy, GossipStrategy) else 0
    state = max(sum(record.count_bytes() for record in one.state.values()) for one in grid.contexts.values())
    return [accuracy, grid.bytes - fetched, fetched, state / initial.count_bytes()]


class MeteredGrid(LocalGrid):
    """Record (CPU seconds, peak bytes) of each client call, and of the server between two exchanges.

    Memory is counted while tracemalloc runs: new allocations, plus the messages and the client state they start from.
    """

    def __init__(self, app: ClientApp, nodes: int) -> None:
        super().__init__(self._call_client, nodes)
        self._app = app
        self.client: list[tuple[float, int]] = []
        self.server: list[tuple[float, int]] = []
        self._start_meter()

    def send_and_receive(self, messages: list[Message], *, timeout: float | None = None) -> list[Message]:
        if not messages:
            return []
        self.server.append(self._read_meter())
        replies = super().send_and_receive(messages)
        self._start_meter(*(reply.content for reply in replies))
        return replies

    def _call_client(self, message: Message, context: Context) -> Message:
        self._start_meter(message.content, context.state)
        reply = self._app(message, context)
        self.client.append(self._read_meter())
        return reply

    def _start_meter(self, *inputs: RecordDict) -> None:
        held = sum(record.count_bytes() for records in inputs for record in records.values())
        tracemalloc.reset_peak()
        self._seconds, self._memory = time.process_time(), tracemalloc.get_traced_memory()[0] - held

    def _read_meter(self) -> tuple[float, int]:
        return time.process_time() - self._seconds, tracemalloc.get_traced_memory()[1] - self._memory


def measure_cost(size: int, options: Options, clients: int) -> list[float]:
    """Return the client's and the server's median CPU seconds per round, then their peak bytes."""
    rng, width = np.random.default_rng(0), size // 10
    initial = ArrayRecord([rng.standard_normal(width, np.float32) for _ in range(10)])
    noise = 0.01 * rng.standard_normal(2 * width, np.float32)

    def perturb(message: Message, context: Context) -> Message:
        arrays = message.content["arrays"].to_numpy_ndarrays()
        for array in arrays:
            array += noise[rng.integers(width) :][:width]
        return _build_reply(message, ArrayRecord(arrays), 1)

    def run(rounds: int) -> list[np.ndarray]:
        strategy, app = _build_run(options, perturb)
        grid = MeteredGrid(app, clients)
        strategy.start(grid, initial, rounds)
        # Leave out the bootstrap and the final fetch.
        return [np.array(grid.client[clients : clients * rounds]), np.array(grid.server[1:rounds])]

    seconds = [np.median(side[:, 0]) for side in run(4)]
    tracemalloc.start()  # in a second run, because tracing is slow
    peaks = [side[:, 1].max() for side in run(2)]
    tracemalloc.stop()
    return seconds + peaks


def _print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def _describe_strategy(options: Options) -> str:
    if options is None:
        return "FedAvg"
    return ", ".join(["gossip", *(f"{name}={value}" for name, value in options.items())])


def _report_accuracy(args: argparse.Namespace) -> None:
    _print_row("model", "strategy", "accuracy", "by seed", "MB", "of FedAvg", "fetched MB", "state / model")
    _print_row(*["---"] * 8)
    for name in args.models:
        for options in [None, *(args.gossip or [{}, {"topology": "ring"}])]:
            runs = [measure_accuracy(name, options, seed, args.clients, args.rounds) for seed in args.seeds]
            accuracy, size, fetched, state = np.mean(runs, axis=0)
            if options is None:
                baseline = size
            scores = f"{accuracy:.4f}", " ".join(f"{run[0]:.3f}" for run in runs)
            sizes = f"{size / 1e6:.2f}", f"1/{baseline / size:.1f}", f"{fetched / 1e6:.2f}", f"{state:.2f}"
            _print_row(name, _describe_strategy(options), *scores, *sizes)


def _report_cost(args: argparse.Namespace) -> None:
    _print_row("parameters", "strategy", "client ms", "server ms", "client MB", "server MB")
    _print_row(*["---"] * 6)
    for size in args.parameters:
        for options in [None, *(args.gossip or [{}])]:
            costs = np.multiply(measure_cost(size, options, args.clients), [1e3, 1e3, 1e-6, 1e-6])
            _print_row(f"{size:,}", _describe_strategy(options), *(f"{cost:.1f}" for cost in costs))


def main() -> None:
    """Print the chosen measurement as a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(required=True)
    accuracy, cost = commands.add_parser("accuracy"), commands.add_parser("cost")
    for command, report in ((accuracy, _report_accuracy), (cost, _report_cost)):
        command.add_argument("--gossip", nargs="+", type=json.loads, metavar="JSON")
        command.add_argument("--clients", type=int, default=4)
        command.set_defaults(report=report)
    accuracy.add_argument("--models", nargs="+", choices=list(MODELS), default=list(MODELS))
    accuracy.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2])
    accuracy.add_argument("--rounds", type=int, default=30)
    cost.add_argument("--parameters", nargs="+", type=int, default=[1_000_000, 10_000_000])
    args = parser.parse_args()
    torch.set_num_threads(1)
    logging.getLogger("flwr").setLevel(logging.WARNING)
    logging.getLogger("flwr").addFilter(lambda record: "fraction_evaluate" not in record.getMessage())
    args.report(args)


if __name__ == "__main__":
    main()
