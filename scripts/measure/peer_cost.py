"""Measure the peak memory and CPU time of two `Peer` processes with a large model, on loopback.

    python -m scripts.measure.peer_cost [--millions 50] [--rounds 12] [--gossip '{"density": 0.05}']

The app loads the whole model, adds noise and returns it. Memory is the process's peak, with the app's three copies and
the founder's initial arrays. CPU time covers the whole call, with the join and checkpoints, but not the app's handler.
"""

import argparse
import hashlib
import json
import multiprocessing
import resource
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np
from flwr.app import Array, ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from symphony_fl.flower import GossipStrategy, Peer

LAYER = 1_000_000


def run_peer(index: int, folder: Path, options: argparse.Namespace, invitations: Any) -> None:
    """Train as the founder (0) or the joiner (1), and print the costs."""
    app, rng, app_seconds = ClientApp(), np.random.default_rng(index), []

    @app.train()
    def train(message: Message, context: Context) -> Message:
        began, noise = time.thread_time(), rng.standard_normal(8 * LAYER, np.float32)
        model = {name: array.numpy() for name, array in message.content["arrays"].items()}
        for layer in model.values():
            layer += 0.01 * noise[rng.integers(7 * LAYER) :][:LAYER]
        arrays = ArrayRecord({name: Array(layer) for name, layer in model.items()})
        app_seconds.append(time.thread_time() - began)
        return Message(
            RecordDict({"arrays": arrays, "metrics": MetricRecord({"num-examples": 1})}), reply_to=message
        )

    peer, began = Peer(app, directory=folder / str(index), on_invitation=invitations.put), time.process_time()
    if index:
        result = peer.join(invitations.get(timeout=600))
    else:
        initial = ArrayRecord({f"w{n}": Array(np.zeros(LAYER, np.float32)) for n in range(options.millions)})
        result = peer.start(initial, options.rounds, strategy=GossipStrategy(**options.gossip))
    seconds = time.process_time() - began - sum(app_seconds)
    peak = 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    costs = {
        "peer": index,
        "peak_mib": peak >> 20,
        "times_model": round(peak / (4 * LAYER * options.millions), 1),
        "cpu_seconds_per_round": round(seconds / options.rounds, 2),
        "weights": hashlib.sha256(b"".join(array.data for array in result.arrays.values())).hexdigest()[:8],
    }
    print(json.dumps(costs), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--millions", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=12)
    parser.add_argument("--gossip", type=json.loads, default={}, help="Arguments of GossipStrategy.")
    options, spawn = parser.parse_args(), multiprocessing.get_context("spawn")
    with tempfile.TemporaryDirectory() as folder:
        arguments = Path(folder), options, spawn.Queue()
        processes = [spawn.Process(target=run_peer, args=(index, *arguments)) for index in range(2)]
        for process in processes:
            process.start()
        for process in processes:
            process.join()
    raise SystemExit(any(process.exitcode for process in processes))


if __name__ == "__main__":
    main()
