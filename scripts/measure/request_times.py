"""Five experts on loopback that ask each other: who answers, and how long it takes. By hand:

    python -m scripts.measure.request_times --rounds 4 --requests 50

Everything is real: `symphony network`, a `symphony up` for each agent, `symphony run society`, requests over QUIC. With
`--light` only the agent processes and QUIC are, which takes a fraction of the time: rounds go through Flower's grid in
memory. An expert is an agent that trained on the skill that is asked for; no agent asks for its own skills. `--rounds 1
--steps 0` trains nothing and measures the time alone.
"""

from __future__ import annotations

import argparse
import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from devices_on_grid import Devices
from edge_processes import Loopback

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import held_out_tasks
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.device import health
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.learning.skills import get_skill
from symphony_fl.requests.payload import Question, read_answer
from symphony_fl.society.requirements import Requirements

AGENTS = 5
DEADLINE = 30.0  # seconds
Folders = Callable[[int], Path]  # of an agent's device


def main() -> None:
    """Train, ask, and print what came of it."""
    parser = argparse.ArgumentParser(description="who answers requests between devices, and how fast")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--steps", type=int, default=8, help="of GRPO in each round")
    parser.add_argument("--prompts", type=int, default=32, help="tasks of each step")
    parser.add_argument("--requests", type=int, default=50)
    parser.add_argument("--light", action="store_true", help="without SuperLink and SuperNodes")
    options = parser.parse_args()
    settings = (f"rounds={options.rounds}", f"tasks.evaluate_every={options.rounds}", "requests=true")
    settings += (f"learner.steps={options.steps}", f"learner.prompts={options.prompts}")
    settings += ("exchange.transport=iroh",)
    recipe = check_recipe(load_recipe("society", settings))
    trained = _in_memory if options.light else _on_a_network
    with TemporaryDirectory() as place, trained(Path(place), recipe, settings) as device:
        while not all(_society(device(number)).get("neighbours") for number in range(AGENTS)):
            time.sleep(0.2)
        _ask(device, recipe, options.requests)


@contextmanager
def _on_a_network(folder: Path, recipe: Recipe, settings: Sequence[str]) -> Iterator[Folders]:
    """Devices as their owners start them, after a run."""
    network = Loopback(folder)
    try:
        network.start_network()
        for number in range(AGENTS):
            network.start_device(number)
        where = ("--network", str(network.network), "--json", str(folder / "result.json"))
        if network.symphony("run", "run", "society", *settings, *where).wait():
            raise SystemExit(network.said())
        result = json.loads((folder / "result.json").read_text())
        print(f"trained in {result['seconds']:.0f} s; {result['parts'].get('expertise')}", flush=True)
        yield network.device
    finally:
        network.close()


@contextmanager
def _in_memory(folder: Path, recipe: Recipe, settings: Sequence[str]) -> Iterator[Folders]:
    """Their agent processes alone, after the same run."""
    devices = Devices(folder, AGENTS)
    try:
        history = devices.play(recipe, f"sqlite:///{folder}/mlflow.db", "run")
        print(f"trained; accuracy {history.summary(AGENTS)['accuracy_after']:.3f}", flush=True)
        yield devices.device
    finally:
        devices.close()


def _society(device: Path) -> dict[str, Any]:
    """Return the society section of a device's health report."""
    found: dict[str, Any] = (health(device) or {}).get("society") or {}
    return found


def _ask(device: Folders, recipe: Recipe, requests: int) -> None:
    """Held-out tasks of random skills, each asked by an agent that is no expert in it."""
    agents = {str((health(device(number)) or {})["did"]): number for number in range(AGENTS)}
    tasks, rng = held_out_tasks(recipe), np.random.default_rng(0)
    answered = dict.fromkeys(range(AGENTS), 0)
    seconds, routing, experts, right = [], [], 0, 0.0
    for _ in range(requests):
        task = tasks[rng.integers(len(tasks))]
        able = [number for number in range(AGENTS) if task.skill in recipe.skills_of(number)]
        asker = DeviceSociety(
            device(int(rng.choice([number for number in range(AGENTS) if number not in able])))
        )
        question = Question(task.skill, get_skill(task.skill).proposal_of(task)).to_bytes()
        began = time.monotonic()
        found = asker.ask(Requirements((task.skill,)), question, DEADLINE)
        seconds.append(time.monotonic() - began)
        if found:
            provider = agents[found[0].provider]
            answered[provider] += 1
            while (health(device(provider)) or {}).get("requests", 0) < answered[provider]:
                time.sleep(0.01)
            routing.append(seconds[-1] - _society(device(provider))["last answer, ms"] / 1000)
            reward = get_skill(task.skill).verify(task, read_answer(found[0].payload)[0])
            asker.reward(found[0], reward)
            experts += provider in able
            right += reward
    print(
        f"{requests} requests: {experts / requests:.0%} answered by an expert, {right / requests:.0%} rightly"
    )
    for name, values in (("the model's included", seconds), ("routing alone", routing)):
        half, most = 1000 * np.percentile(values, [50, 95])
        print(f"milliseconds, {name}: p50 {half:.0f}, p95 {most:.0f}, first {1000 * values[0]:.0f}")


if __name__ == "__main__":
    main()
