"""Compare `GossipStrategy` with Flower's FedAvg, in one process and through Flower's serialization.

    python scripts/bench_drop_in.py accuracy      # scikit-learn's digits: accuracy and bytes
    python scripts/bench_drop_in.py accuracy --models lora --clients 20:0.1 --snips snips.csv snips_test.csv
    python scripts/bench_drop_in.py accuracy --clients 4 --peers    # `Peer` over QUIC on loopback, in threads
    python scripts/bench_drop_in.py cost          # CPU time and peak memory per round, without training

`--gossip '{"topology": "ring"}' ...` sets the strategy's arguments, one JSON object per row. Both strategies sample
the same clients, which train on the same batches.
"""

from __future__ import annotations

import argparse
import json
import logging
import queue
import random
import sys
import tempfile
import threading
import time
import tracemalloc
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import product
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

from symphony_fl.flower import GossipStrategy, Peer, gossip_mod
from symphony_fl.flower.baseline import CountingGrid
from symphony_fl.metrics.statistics import estimate, worded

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


LANGUAGE_MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"


def _build_run(
    options: Options, train: Callable[[Message, Context], Message], fraction: float = 1.0
) -> tuple[Strategy, ClientApp]:
    app = ClientApp(mods=[] if options is None else [gossip_mod()])
    app.train()(train)
    strategy = FedAvg if options is None else GossipStrategy
    return strategy(fraction_train=fraction, fraction_evaluate=0.0, **(options or {})), app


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


class Digits:
    """One epoch of SGD per round on scikit-learn's digits."""

    def __init__(self, name: str, seed: int) -> None:
        images, labels = load_digits(return_X_y=True)
        split = train_test_split(np.float32(images / 16), labels, stratify=labels, random_state=seed)
        self.x, self.test_x, self.y, self.test_y = map(torch.from_numpy, split)
        torch.manual_seed(seed)
        self.model = MODELS[name]()
        self.initial = ArrayRecord(self.model.state_dict())

    def train(self, arrays: ArrayRecord, rows: np.ndarray) -> ArrayRecord:
        """Return the arrays after training on these rows, in their order."""
        self.model.train().load_state_dict(arrays.to_torch_state_dict())
        optimizer = torch.optim.SGD(self.model.parameters(), lr=0.05, momentum=0.9)
        for batch in np.array_split(rows, -(-len(rows) // 32)):
            optimizer.zero_grad()
            nn.functional.cross_entropy(self.model(self.x[batch]), self.y[batch]).backward()
            optimizer.step()
        return ArrayRecord(self.model.state_dict())

    def test(self, arrays: ArrayRecord) -> float:
        """Return the test accuracy."""
        self.model.eval().load_state_dict(arrays.to_torch_state_dict())
        return (self.model(self.test_x).argmax(1) == self.test_y).float().mean().item()


class Intents:
    """Three AdamW steps of eight rows per round on a LoRA adapter, whose model answers with an intent's letter."""

    def __init__(self, files: list[str], seed: int) -> None:
        import pandas as pd
        from peft import LoraConfig, get_peft_model, get_peft_model_state_dict
        from transformers import AutoModelForCausalLM, AutoTokenizer

        train, test = map(pd.read_csv, files)
        names = sorted(set(train.intent))
        self.x, self.test_x = (
            np.array([f"Text: {text}\nClass:" for text in rows.text]) for rows in (train, test)
        )
        self.y, self.test_y = (
            torch.tensor([names.index(name) for name in rows.intent]) for rows in (train, test)
        )
        self.tokenizer = AutoTokenizer.from_pretrained(LANGUAGE_MODEL, padding_side="left")
        self.letters = [self.tokenizer.encode(f" {chr(65 + index)}")[0] for index in range(len(names))]
        torch.manual_seed(seed)
        base = AutoModelForCausalLM.from_pretrained(LANGUAGE_MODEL, dtype=torch.float32)
        self.model = get_peft_model(base, LoraConfig(r=8, lora_alpha=16, target_modules="all-linear"))
        self._read = lambda: ArrayRecord(get_peft_model_state_dict(self.model, save_embedding_layers=False))
        self.initial = self._read()

    def train(self, arrays: ArrayRecord, rows: np.ndarray) -> ArrayRecord:
        """Return the arrays after training on the first of these rows."""
        self._load(arrays)
        optimizer = torch.optim.AdamW([one for one in self.model.parameters() if one.requires_grad], lr=5e-4)
        for batch in np.array_split(rows[:24], 3):
            optimizer.zero_grad()
            nn.functional.cross_entropy(self._classify(self.x[batch]), self.y[batch]).backward()
            optimizer.step()
        return self._read()

    @torch.no_grad()
    def test(self, arrays: ArrayRecord) -> float:
        """Return the test accuracy."""
        self._load(arrays)
        batches = np.array_split(np.argsort(np.char.str_len(self.test_x)), 20)
        right = [self._classify(self.test_x[batch]).argmax(1) == self.test_y[batch] for batch in batches]
        return torch.cat(right).float().mean().item()

    def _load(self, arrays: ArrayRecord) -> None:
        from peft import set_peft_model_state_dict

        set_peft_model_state_dict(self.model, arrays.to_torch_state_dict())

    def _classify(self, texts: np.ndarray) -> torch.Tensor:
        inputs = self.tokenizer(texts.tolist(), padding=True, return_tensors="pt")
        return self.model(**inputs, logits_to_keep=1, use_cache=False).logits[:, -1, self.letters]


def measure_accuracy(
    task: Digits | Intents,
    options: Options,
    seed: int,
    clients: str,
    rounds: list[int],
    as_peers: bool = False,
) -> list[tuple[float, int, int]]:
    """Return the test accuracy, all bytes, and the bytes of the clients' first models, for each length of run."""
    count, _, fraction = clients.partition(":")
    partitions = split_dirichlet(task.y.numpy(), int(count), seed)

    model_lock = threading.Lock()

    def train(message: Message, context: Context) -> Message:
        client = context.node_config["partition-id"]
        rng = np.random.default_rng([seed, client, message.content["config"]["server-round"]])
        rows = rng.permutation(partitions[client])
        with model_lock:
            return _build_reply(message, task.train(message.content["arrays"], rows), len(rows))

    def run(length: int, checkpoints: list[int]) -> list[tuple[float, int, int]]:
        strategy, app = _build_run(options, train, float(fraction or 1))
        grid, results = LocalGrid(app, int(count)), []
        counting = CountingGrid(grid)

        def evaluate(server_round: int, arrays: ArrayRecord) -> None:
            if server_round in checkpoints:
                traffic = getattr(strategy, "traffic", counting.traffic)
                results.append((task.test(arrays), grid.bytes, traffic.bootstrap))

        random.seed(seed)
        strategy.start(counting, task.initial, length, evaluate_fn=evaluate)
        return results

    if options is None:  # a shorter run of FedAvg is the start of a longer one
        return run(max(rounds), rounds)
    if as_peers:
        return [run_peers(task, *_build_run(options, train), int(count), length) for length in rounds]
    return [run(length, [length])[0] for length in rounds]


def run_peers(
    task: Digits | Intents, strategy: Any, app: ClientApp, count: int, rounds: int
) -> tuple[float, int, int]:
    """Return the accuracy, the bytes of all packets and initial models, and those of the models."""
    invitations: queue.Queue[str] = queue.Queue()
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor(count) as pool:
        peers = [
            Peer(
                app,
                node_config={"partition-id": n},
                directory=Path(folder, str(n)),
                on_invitation=invitations.put,
            )
            for n in range(count)
        ]
        first = pool.submit(peers[0].start, task.initial, rounds, peers=count, strategy=strategy)
        results = [*pool.map(Peer.join, peers[1:], [invitations.get(timeout=60)] * count), first.result()]
    assert len({b"".join(array.data for array in result.arrays.values()) for result in results}) == 1
    bootstrap = sum(peer.traffic.bootstrap for peer in peers)
    return task.test(results[0].arrays), bootstrap + sum(peer.traffic.sent for peer in peers), bootstrap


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
    head = (
        "model",
        "clients",
        "rounds",
        "strategy",
        "accuracy",
        "points vs. FedAvg",
        "MB",
        "of FedAvg",
        "first models aside",
    )
    _print_row(*head)
    _print_row(*["---"] * len(head))
    rounds, strategies = sorted(args.rounds), [None, *(args.gossip or [{}])]
    for name, clients in product(args.models, args.clients):
        runs = []
        for seed in args.seeds:
            task = Intents(args.snips, seed) if name == "lora" else Digits(name, seed)
            runs.append(
                [measure_accuracy(task, options, seed, clients, rounds, args.peers) for options in strategies]
            )
            print(f"{name}, {clients} clients, seed {seed}: {runs[-1]}", file=sys.stderr, flush=True)
        for length, by_strategy in zip(rounds, np.transpose(runs, (2, 1, 3, 0)), strict=True):
            baseline, total, first = by_strategy[0]
            for options, (accuracy, size, bootstrap) in zip(strategies, by_strategy, strict=True):
                difference = worded(estimate(100 * (accuracy - baseline)), "+.1f")
                shares = total.sum() / size.sum(), (total - first).sum() / (size - bootstrap).sum()
                _print_row(
                    *(
                        name,
                        clients,
                        str(length),
                        _describe_strategy(options),
                        f"{accuracy.mean():.3f}",
                        difference,
                    ),
                    *(f"{size.mean() / 1e6:.2f}", *(f"1/{share:.1f}" for share in shares)),
                )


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
        command.set_defaults(report=report)
    accuracy.add_argument("--models", nargs="+", choices=[*MODELS, "lora"], default=list(MODELS))
    accuracy.add_argument("--peers", action="store_true", help="Gossip without a server.")
    accuracy.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2])
    accuracy.add_argument("--rounds", nargs="+", type=int, default=[3, 10, 30])
    accuracy.add_argument("--clients", nargs="+", default=["4", "20:0.25"], metavar="COUNT[:SAMPLED]")
    accuracy.add_argument(
        "--snips", nargs=2, metavar=("TRAIN", "TEST"), help="Files of convert_snips.py, for lora."
    )
    cost.add_argument("--clients", type=int, default=4)
    cost.add_argument("--parameters", nargs="+", type=int, default=[1_000_000, 10_000_000])
    args = parser.parse_args()
    torch.set_num_threads(1)
    logging.getLogger("flwr").setLevel(logging.WARNING)
    logging.getLogger("flwr").addFilter(lambda record: "fraction_evaluate" not in record.getMessage())
    args.report(args)


if __name__ == "__main__":
    main()
