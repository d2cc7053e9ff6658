"""Measure three members, of which the last is slow, absent or failing, on a virtual clock with the default timeouts.

    python -m scripts.measure.unequal JOB SCENARIO... [--seeds 0 1 2] [--set KEY=VALUE]...

Jobs
    toy                 agents with the toy model and one skill each; with `--set tasks.split=all`, all three each
    targets             the same, with supervised rows of all three skills each, so that a slow member takes fewer steps
    digits              `Peer` with an MLP, on a Dirichlet split; a skill is the accuracy on a member's mix of labels

Scenarios
    undisturbed
    slow:F              the member takes F times as long
    failing             it raises in three rounds, which the seed chooses
    STATE:R             from round R on, it is `paused`, `suspended` or `offline` for a third of the run's time
    STATE:R:end         the same, until the others have finished; `first` is their result before it returns
"""

import argparse
import json
import logging
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
from flwr.app import Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from unequal_fleet import ROUND_SECONDS, AgentFleet, Fleet, PeerFleet

from symphony_fl.learning.skills import get_skill

ROUNDS, MEMBER = 14, 2
SKILLS = ("reverse", "sort", "swap")
TOY = f"""
    strategy=autonomous exchange.transport=iroh agents=3 rounds={ROUNDS} tasks.evaluate_every={ROUNDS}
    tasks.skills=[{",".join(SKILLS)}] tasks.held_out=200
""".split()
TARGETS = "tasks.split=all learner.steps=3 learner.prompts=2 learner.samples=4 learner.supervised=24".split()

Scorer = Callable[[], list[float]]


def write_rows(folder: Path, name: str) -> dict[str, Any]:
    """Write a toy skill's tasks to a file, and return its entry of `tasks.rows`."""
    skill, rng, file = (
        get_skill(name.removesuffix("_rows")),
        np.random.default_rng(0),
        folder / f"{name}.json",
    )
    tasks = [skill.generate(rng) for _ in range(3000)]
    file.write_text(json.dumps([{"prompt": task.prompt, "answer": task.answer} for task in tasks]))
    return {
        "name": name,
        "source": str(file),
        "template": "{prompt}",
        "answer": "answer",
        "max_new_tokens": skill.max_new_tokens,
    }


def build_toy(folder: Path, seed: int, overrides: list[str], has_targets: bool) -> tuple[Fleet, Scorer]:
    """Return the agents, and a function that reads the first one's final accuracies."""
    skills = [f"{skill}_rows" for skill in SKILLS] if has_targets else SKILLS
    if has_targets:
        rows = json.dumps([write_rows(folder, name) for name in skills])
        overrides = [f"tasks.rows={rows}", f"tasks.skills={json.dumps(skills)}", *TARGETS, *overrides]
    fleet = AgentFleet(folder, f"seed={seed}", *overrides, defaults=TOY)
    return fleet, lambda: [fleet.loops[0].final["metrics"][f"accuracy/{skill}"] for skill in skills]


def build_digits(folder: Path, seed: int) -> tuple[Fleet, Scorer]:
    """Return the peers, and a function that tests the first one's model on each member's mix of labels."""
    from scripts.bench_drop_in import Digits, split_dirichlet

    task, app = Digits("mlp", seed), ClientApp()
    parts = split_dirichlet(task.y.numpy(), 3, seed)

    @app.train()
    def train(message: Message, context: Context) -> Message:
        index, config = context.node_config["partition-id"], message.content["config"]
        rows = np.random.default_rng([seed, index, config["server-round"]]).permutation(parts[index])
        arrays = task.train(message.content["arrays"], rows)
        metrics = MetricRecord({"num-examples": len(rows)})
        return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)

    def score() -> list[float]:
        task.test(fleet.read_arrays())
        is_right = task.model(task.test_x).argmax(1) == task.test_y
        by_label = np.bincount(task.test_y, is_right) / np.bincount(task.test_y)
        return [float(by_label[task.y[part]].mean()) for part in parts]

    fleet = PeerFleet(folder, app, task.initial, ROUNDS)
    return fleet, score


def run_scenario(fleet: Fleet, score: Scorer, scenario: str, seed: int) -> dict[str, Any]:
    """Return the accuracy by skill, the virtual seconds, and the member's trained, failed and missed rounds."""
    (name, *arguments), result = scenario.split(":"), {}
    if name == "slow":
        fleet.slowdown[MEMBER] = float(arguments[0])
    elif name == "failing":
        fleet.failing[MEMBER] = set(1 + np.random.default_rng(seed).choice(ROUNDS, 3, replace=False))
    elif name != "undisturbed":
        fleet.run_to_round(int(arguments[0]) - 1)
        getattr(fleet, name).add(MEMBER)
        if arguments[1:]:
            fleet.finish(0, 1)
            result["first"] = score()
        else:
            fleet.run_for(ROUNDS * (ROUND_SECONDS + 2) / 3)
        getattr(fleet, name).clear()
    fleet.finish()
    return result | {"accuracy": score(), "seconds": fleet.now, "rounds": fleet.count_rounds()[MEMBER]}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("job", choices=["toy", "targets", "digits"])
    parser.add_argument("scenarios", nargs="+")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="Recipe override.")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    for scenario in options.scenarios:
        results = []
        for seed in options.seeds:
            with tempfile.TemporaryDirectory() as folder:
                fleet, score = (
                    build_toy(Path(folder), seed, options.set, options.job == "targets")
                    if options.job != "digits"
                    else build_digits(Path(folder), seed)
                )
                results.append(run_scenario(fleet, score, scenario, seed))
        means = {key: np.mean([one[key] for one in results], axis=0).round(3).tolist() for key in results[0]}
        by_seed = np.round([one["accuracy"] for one in results], 3).tolist()
        print(json.dumps({"scenario": scenario, **means, "by_seed": by_seed}), flush=True)


if __name__ == "__main__":
    main()
