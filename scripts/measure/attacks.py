"""What hostile agents cost the honest ones, over many seeds, at the price of what the agents compute.

    python -m scripts.measure.attacks --seeds 0 1 2 3 4 --json FILE [--agents 8] [KEY=VALUE ...]

Real agents and the real mailbox take turns in this process, without Flower and MLflow; accuracies are those of
`symphony frontier POINT --in-process`, which takes five times the processor time. Each attack is compared with the same
run whose hostile agents are silent, and honest agents with and without the defence. Seed by seed: runs in FILE are not
run again, so it may be stopped at any time.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean
from typing import Any

import torch

from clients.agents.agent import Agent
from clients.home.home import Home
from strategies.mailbox import Mailbox
from symphony_fl.build.components import recipe_topology
from symphony_fl.config.options import Recipe
from symphony_fl.experiment.attacked import loss_table, losses, with_twins
from symphony_fl.experiment.frontier import figures, finished, frontier_table, still_to_run, wanted
from symphony_fl.storage.folders import write_json

SHORT = "given_tasks rounds=8 learner.steps=2 learner.prompts=8 tasks.evaluate_every=8 tasks.held_out=30"
"""Accuracy rises from 0.35 to 0.6; a run of four agents takes seven seconds of processor time."""
ATTACKS = (
    "sign_flip",
    "maximum",
    "collude adversary.attack.strength=1",  # one constant direction, as long as an honest change
    "equivocate",
    "maximum adversary.rounds=[4]",
)
REFUSED = ("scale", "sign_flip adversary.ahead=3")
"""Receivers take none of it, so the first seed is enough: the adapters are those of the silent twin."""
FEWER = ATTACKS[:3]
"""Of two among eight, who are neighbours: two silent ones elsewhere would cut the ring in two."""


def points(agents: int, overrides: Sequence[str], first: bool, flips_only: bool = False) -> list[str]:
    """All that is compared; first: with the first seed."""
    if flips_only:
        setting = " ".join([SHORT, "tasks.split=disjoint exchange.robust=clip", *overrides])
        return with_twins([setting, f"{setting} adversary.agents=[3] adversary.attack=sign_flip"])
    hostile, attacks = ("[3]", ATTACKS + REFUSED * first) if agents == 4 else ("[3,4]", FEWER)
    found = []
    for split in ("all", "disjoint"):
        setting = " ".join([SHORT, f"agents={agents}", f"tasks.split={split}", *overrides])
        found += [f"{setting} exchange.robust={defence}" for defence in ("none", "clip")]
        attacked = f"{setting} exchange.robust=clip adversary.agents={hostile} adversary.attack="
        found += [attacked + attack for attack in attacks]
    return with_twins(found)


def play(recipe: Recipe, folder: Path) -> dict[str, Any]:
    """Run a recipe and return its row in the format of `symphony frontier`."""
    agents = [Agent(Home(folder / str(number)), number, recipe, "a-run") for number in range(recipe.agents)]
    roster, topology, mailbox = (
        {agent.number: agent.did for agent in agents},
        recipe_topology(recipe),
        Mailbox(),
    )
    sent = 0
    for round in range(1, recipe.rounds + 1):
        outboxes = {}
        for agent in agents:
            agent.begin()
            mail = mailbox.mail(agent.number)
            agent.merge(mail, roster, keep=False, newest=round - 1)
            outboxes[agent.number] = agent.train(round).outbox
            sent += sum(mailbox.confirm(agent.number, list(mail)).values())
        for number, outbox in outboxes.items():
            mailbox.post(number, round, topology.neighbours(number, round), outbox)
    honest = [agent for agent in agents if agent.number not in recipe.adversary.agents]
    skills = {skill for agent in honest for skill in recipe.skills_of(agent.number)}
    reached = []
    for agent in honest:
        agent.begin()
        agent.merge(mailbox.mail(agent.number), roster, newest=recipe.rounds)
        agent.evaluate(recipe.rounds)
        reached.append(fmean(agent.metrics[f"accuracy/{skill}"] for skill in sorted(skills)))
    for agent in agents:
        agent.close()
    each = sent / recipe.agents
    return {
        "status": "completed",
        "recipe_digest": recipe.digest,
        "seed": recipe.seed,
        "accuracy_after": fmean(reached),
        "accuracy_honest": fmean(reached),
        "adapters": [agent.adapter_digest() for agent in honest],
        "bytes_sent_per_agent": each,
        "bytes_received_per_agent": each,
    }


def main() -> None:
    """Entry point."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("overrides", nargs="*", metavar="KEY=VALUE", help="for all recipes")
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument(
        "--agents", type=int, choices=(4, 8), default=4, help="one of 4 is hostile, or two of 8"
    )
    parser.add_argument("--json", type=Path, required=True, help="results, kept from run to run")
    parser.add_argument("--most", type=int, metavar="N", help="end after so many runs (default: all)")
    parser.add_argument(
        "--flips-only", action="store_true", help="one of four flips signs, on disjoint skills"
    )
    options = parser.parse_args()
    if options.flips_only and options.agents != 4:
        parser.error("--flips-only measures four agents; remove --agents")
    torch.set_num_threads(1)
    asked = [
        item
        for place, seed in enumerate(options.seeds)
        for item in wanted(points(options.agents, options.overrides, place == 0, options.flips_only), [seed])
    ]
    rows = json.loads(options.json.read_text())["runs"] if options.json.exists() else []
    for point, recipe in still_to_run(asked, rows)[: options.most]:
        began = time.process_time()
        with tempfile.TemporaryDirectory(prefix="symphony-attacks-") as folder:
            row = play(recipe, Path(folder))
        rows.append({"point": point, "cpu_seconds": round(time.process_time() - began, 1)} | row)
        write_json(options.json, {"runs": rows})
        print(f"{row['accuracy_honest']:.3f}  seed {recipe.seed}  {point.removeprefix(SHORT)}", flush=True)
    done = finished(asked, rows)
    print(loss_table(losses(done)), frontier_table(figures(done, asked[0][0])), sep="\n\n")


if __name__ == "__main__":
    main()
