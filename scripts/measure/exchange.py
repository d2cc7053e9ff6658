"""Measure bytes against the number of agents.

    python -m scripts.measure.exchange FOLDER [--only NAME...]

Finished runs in FOLDER are reused. The table and the plot cover all of them.
"""

import argparse
import json
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

import symphony_fl as sf
from symphony_fl.config.recipe import load_recipe
from symphony_fl.experiment.frontier import figures, frontier_table
from symphony_fl.metrics.history import History
from symphony_fl.reports.drawing import logarithmic, new_figure, save

COMMON = "limits.threads=1 limits.at_once=1 tracking.plots=false tracking.agents=false"
SCALING_JOB = "learner.prompts=8 tasks.evaluate_every=15"
EXCHANGES = {
    "tree": "exchange.rule=tree exchange.selection=cyclic exchange.selection.density=0.5",
    "fedavg": "fedavg",
    "epidemic": "topology=full",
}
SCALING = [
    f"{name}:{agents}"
    for agents in (4, 16, 64, 256)
    for name in EXCHANGES
    if name != "epidemic" or agents <= 16
]


def build_scaling_recipe(name: str, seed: int) -> sf.Recipe:
    exchange, _, agents = name.partition(":")
    overrides = f"{COMMON} {SCALING_JOB} rounds=15 agents={agents} seed={seed}".split()
    # Without any step, updates are zeros and compress to almost nothing.
    overrides += ["learner.steps=8"] if int(agents) <= 64 else ["learner.steps=1", "rounds=2"]
    if exchange == "fedavg":
        return load_recipe("fedavg", overrides)
    return load_recipe("given_tasks", [*overrides, *EXCHANGES[exchange].split()])


def read_runs(folder: Path) -> list[dict[str, Any]]:
    rows = []
    for path in sorted(folder.glob("*/result.json")):
        history = History(path.with_name("history.jsonl"))
        wire = history.total("bytes/flower").values()
        row = json.loads(path.read_text())
        rows.append(
            row | {"point": path.parent.name, "wire_mean": sum(wire) / len(wire), "wire_max": max(wire)}
        )
    return [row for row in rows if row["status"] == "completed"]


def draw_scaling(rows: list[dict[str, Any]]) -> Figure:
    figure = new_figure(6, 3.6)
    axes = figure.add_subplot()
    for name in EXCHANGES:
        runs = sorted(
            (row["agents"], 2 * row["bytes_sent_per_agent"] / row["rounds"] / 1000)
            for row in rows
            if name in row["point"]
        )
        axes.plot(*zip(*runs, strict=True), marker="o", label=name)
    logarithmic(axes, "agents")
    axes.set(yscale="log", ylabel="kB per agent and round, sent + received")
    axes.set_yticks([5, 10, 50, 100, 200], ["5", "10", "50", "100", "200"])
    axes.set_yticks([], minor=True)
    axes.legend(loc="center right")
    return figure


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seed", type=int, default=0, help="use one FOLDER per seed")
    parser.add_argument("--only", nargs="*", metavar="NAME")
    options = parser.parse_args()
    if any(row["seed"] != options.seed for row in read_runs(options.folder)):
        parser.error(
            f"{options.folder} holds runs of another seed than {options.seed}; use one folder per seed"
        )
    for name in SCALING if options.only is None else options.only:
        if not (options.folder / name / "result.json").exists():
            sf.run(build_scaling_recipe(name, options.seed), folder=options.folder / name, in_process=True)
    rows = read_runs(options.folder)
    print(frontier_table(figures(rows, "fedavg")))
    for row in rows:
        update = row["parts"].get("exchange", {}).get("envelope_bytes", 0)
        print(
            f"{row['point']}: {update:,.0f} B per update; Flower messages {row['wire_mean'] / 1000:,.0f} kB per agent, "
            f"at most {row['wire_max'] / 1000:,.0f}"
        )
    save(lambda: draw_scaling(rows), options.folder / "bytes_by_agents.png")


if __name__ == "__main__":
    main()
