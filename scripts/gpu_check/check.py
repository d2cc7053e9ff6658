"""Measures on this machine's GPU and writes RESULTS/results.json.

    python scripts/gpu_check/check.py [--cpu | --cpu-smoke] [RESULTS]

`--cpu` measures the exchange alone on a processor, two agents and a tenth of the size: half an hour of one core.
`--cpu-smoke` tries every part with a handful of tasks.

machine      card, versions
fourbit      two supervised steps through 4-bit weights: the share of the adapter's entries that they changed
throughput   a GRPO step against TRL's, by `symphony_fl/benchmarks/learn.py`
exchange     agents on SmolLM2, each with tasks of its own, and three ways to exchange what they learn (`WAYS`); a row
             for each seed and way, as many seeds as the time allows. `paired` compares the same tasks before and after,
             `against_fedavg` those after either way

The file is written anew after every measurement, so a run that is cut short leaves what it had. A part that cannot run
here says why in its place.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor, wait
from dataclasses import asdict, dataclass
from functools import partial
from importlib.metadata import version
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import torch
from network import Network
from plot import draw

from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import ensure_built, load_base
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.metrics.history import mcnemar

WAYS = {
    "fedavg": ["strategy=fedavg"],  # all entries in float32, through a server
    "gossip": [],  # the recipe's, which is the main job's: the 5 % largest changes, one bit each
    "cores": [  # 8 x 8 entries a layer, and all of them, one bit each
        "adapter.kind=lora_sb",
        "exchange.selection=dense",
        "exchange.rule.eta=1.5",  # nothing is left out that a larger step would make up for
        "learner.learning_rate=2e-3",  # for changes of a weight as large as by the other adapters
    ],
}


@dataclass(frozen=True)
class Size:
    """How much is measured."""

    device: str
    dtype: str
    seconds: float  # for everything; what runs then is given up
    at_once: int  # runs side by side: one alone leaves most of a card idle
    seeds: int
    agents: int
    rounds: int
    steps: int  # a round
    prompts: int  # a step
    samples: int  # a prompt
    held_out: int  # tasks of each family


GPU = Size(
    "cuda", "bfloat16", 490, 6, seeds=8, agents=4, rounds=6, steps=6, prompts=16, samples=8, held_out=75
)
TENTH = Size(
    "cpu", "float32", 7200, 1, seeds=1, agents=2, rounds=4, steps=2, prompts=6, samples=8, held_out=75
)
SMOKE = Size("cpu", "float32", 900, 1, seeds=1, agents=4, rounds=1, steps=1, prompts=2, samples=2, held_out=1)


def machine(size: Size) -> dict[str, Any]:
    """Describe the hardware and library versions."""
    card = (
        torch.cuda.get_device_name() if size.device == "cuda" else platform.processor() or platform.machine()
    )
    versions = {name: version(name) for name in ("torch", "transformers", "peft", "numpy")}
    return {"device": card, "cores": os.cpu_count(), "python": platform.python_version(), **versions}


def compare(rows: Sequence[dict[str, Any]]) -> None:
    """Set every run beside the one of its seed that averaged everything."""
    reference = {row["seed"]: row["solved"] for row in rows if row.get("way") == "fedavg"}
    for row in rows:
        if row.get("way", "fedavg") != "fedavg" and row["seed"] in reference:
            row["against_fedavg"] = mcnemar(reference[row["seed"]], row["solved"])


def attempt(part: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    """Return a part's metrics, or the reason why it cannot run on this machine."""
    try:
        return part()
    except (ImportError, RuntimeError, ValueError) as error:
        return {"not_run": f"{type(error).__name__}: {error}".splitlines()[0]}


def fourbit(size: Size) -> dict[str, Any]:
    """Whether an adapter learns through weights of 4 bit."""
    base = load_base("smollm2", quantization="nf4", dtype=size.dtype, device=size.device)
    policy = Policy(base, rank=8, alpha=16.0)
    start = policy.initial(0)
    policy.set(start)
    gradient = PolicyGradient(policy, GRPOSettings(2, 2, learning_rate=1e-3, max_new_tokens=8))
    pairs = [("Q: What is 2 + 3?\nA:", " 5"), ("Q: What is 4 + 3?\nA:", " 7")]
    losses = [gradient.imitate(pairs) for _ in range(2)]  # A has a gradient only once B is no longer zero
    return {"losses": losses, "entries_changed": float((policy.get() != start).mean())}


def throughput(size: Size) -> dict[str, Any]:
    """Time the built-in GRPO step and TRL's on the same tasks."""
    from symphony_fl.benchmarks import learn  # loads TRL

    batch = {
        "prompts": size.prompts,
        "samples": size.samples,
        "steps": 1,
        "rounds": 1 if size is SMOKE else 5,
    }
    return learn.run("smollm2", **batch, dtype=size.dtype, device=size.device)


def exchange(way: str, seed: int, size: Size) -> dict[str, Any]:
    """One run: accuracy over all families before and after, mean of the agents, and what it cost."""
    changes = {
        "agents": size.agents,
        "seed": seed,
        "rounds": size.rounds,
        "model.device": size.device,
        "model.dtype": size.dtype,
        "learner.steps": size.steps,
        "learner.prompts": size.prompts,
        "learner.samples": size.samples,
        "tasks.held_out": size.held_out,
    }
    recipe = load_recipe("smollm2", [*(f"{key}={value}" for key, value in changes.items()), *WAYS[way]])
    with tempfile.TemporaryDirectory() as folder:
        began = time.perf_counter()
        network = Network(recipe, Path(folder))
        before = network.agents[0].evaluate(0)  # all begin with the same adapter
        reports = [report for round in range(1, size.rounds + 1) for report in network.train(round)]
        trained = time.perf_counter()
        after = network.evaluate(size.rounds)
        for agent in network.agents:
            agent.close()
    tokens = sum(report.metrics["tokens"] for report in reports)
    sampling = sum(report.metrics["seconds/generate"] for report in reports)
    return {
        "way": way,
        "seed": seed,
        "before": before.metrics["accuracy/mean"],
        "after": sum(report.metrics["accuracy/mean"] for report in after) / len(after),
        "solved": after[0].solved,
        "paired": mcnemar(before.solved, after[0].solved),
        "reward": [report.averaged["reward"] for report in reports],
        "entries": network.agents[0].state.adapter.size,
        "bytes_per_agent": network.sent / len(network.agents),
        "tokens": tokens,
        "tokens_per_second": tokens / sampling,
        "seconds": trained - began,
    }


def exchanges(size: Size, until: float) -> Iterator[dict[str, Any]]:
    """Rows as they come, seed by seed; at the time given the rest is given up."""
    pool = ProcessPoolExecutor(size.at_once, mp_context=get_context("spawn"))
    waiting: set[Future[dict[str, Any]]] = {
        pool.submit(exchange, way, seed, size) for seed in range(size.seeds) for way in WAYS
    }
    try:
        while waiting and time.monotonic() < until:
            done, waiting = wait(waiting, until - time.monotonic(), "FIRST_COMPLETED")
            yield from (attempt(future.result) for future in done)
    finally:
        for process in list(pool._processes.values()) if waiting else []:  # noqa: SLF001  no other way to end them
            process.kill()
        pool.shutdown(cancel_futures=True)


def main() -> None:
    """Entry point."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    sizes = parser.add_mutually_exclusive_group()
    sizes.add_argument(
        "--cpu", dest="size", action="store_const", const=TENTH, help="the exchange, on a processor"
    )
    sizes.add_argument(
        "--cpu-smoke", dest="size", action="store_const", const=SMOKE, help="everything, a moment each"
    )
    parser.add_argument("results", nargs="?", type=Path, default=Path("build/gpu_check/results"))
    options = parser.parse_args()
    size: Size = options.size or GPU
    if size.device == "cuda" and not torch.cuda.is_available():
        parser.error("torch finds no GPU here; say --cpu or --cpu-smoke")
    until = time.monotonic() + size.seconds
    ensure_built("smollm2")
    options.results.mkdir(parents=True, exist_ok=True)
    results: dict[str, Any] = {"size": asdict(size), "machine": machine(size), "exchange": []}

    def write() -> None:
        (options.results / "results.json").write_text(json.dumps(results, indent=1) + "\n", encoding="utf-8")

    for part in () if size is TENTH else (fourbit, throughput):
        results[part.__name__] = attempt(partial(part, size))
        print(part.__name__, results[part.__name__], flush=True)
        write()
    for row in exchanges(size, until):
        results["exchange"].append(row)
        compare(results["exchange"])
        print(row, flush=True)
        write()
    draw(results["exchange"], options.results / "exchange.png")


if __name__ == "__main__":
    main()
