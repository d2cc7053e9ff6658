"""`symphony bench routing`: all routing metrics, as a table and as JSON.

There are five worlds of 1,000 agents, 100 skills and 10,000 requests. The fixed rules' weights are tuned in a
separate world.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import numpy as np

from symphony_fl.benchmarks.routing.capacity import registrations, verification
from symphony_fl.benchmarks.routing.contest import ALL_RULES, PAPER_RULES, compare, draw, tuned
from symphony_fl.benchmarks.routing.recovery import PHASE, recovery
from symphony_fl.benchmarks.routing.society import by_scope, by_size
from symphony_fl.benchmarks.routing.storm import storm
from symphony_fl.society.routing.lin_ucb import LinUCB

AGENTS = 1000
SKILLS = 100
REQUESTS = 10_000
SEEDS = (0, 1, 2, 3, 4)
TUNING_SEED = 100
STORIES = 20  # trials of the recovery benchmark
POINTS = 100  # per curve


def run(seeds: Sequence[int] = SEEDS, requests: int = REQUESTS) -> dict[str, Any]:
    """Run all routing benchmarks and return their metrics.

    regret      by router: cumulative regret after all requests, per seed
    curves      by router: the same after every hundredth of the requests, mean over seeds
    weights     of the two fixed rules
    recovery    of a degraded agent, per trial
    by_size, by_scope, storm      see `society.py` and `storm.py`
    registrations, ledger         see `capacity.py`
    """
    trial = draw(AGENTS, SKILLS, requests, TUNING_SEED)
    paper = tuned(PAPER_RULES, trial)
    everything = tuned(ALL_RULES, trial)
    by_seed = [compare(draw(AGENTS, SKILLS, requests, seed), paper, everything) for seed in seeds]
    indices = np.linspace(0, requests - 1, POINTS + 1).astype(int)[1:]
    curves = {
        name: np.mean([regrets[name][indices] for regrets in by_seed], axis=0).tolist() for name in by_seed[0]
    }
    return {
        "requests": [int(index) + 1 for index in indices],
        "regret": {name: [float(regrets[name][-1]) for regrets in by_seed] for name in by_seed[0]},
        "curves": curves,
        "weights": {"fixed rule": paper, "fixed rule, all features": everything},
        "recovery": [asdict(recovery(LinUCB(), LinUCB(), seed)) for seed in range(STORIES)],
        "by_size": by_size(),
        "by_scope": by_scope(),
        "storm": storm(),
        "registrations": registrations(),
        "ledger": verification(),
    }


def table(figures: dict[str, Any]) -> str:
    """Format the result of `run` as text: the routers' regret, recovery, message costs, the flood and throughput."""
    regret = {name: np.array(values) for name, values in figures["regret"].items()}
    rule = regret["fixed rule"]
    lines = [f"{'router':26}{'regret':>8}{'+-':>6}{'of the fixed rule':>20}"]
    for name, values in sorted(regret.items(), key=lambda item: -item[1].mean()):
        spread = values.std(ddof=1) if values.size > 1 else 0.0
        lines.append(f"{name:26}{values.mean():8.0f}{spread:6.0f}{(values / rule).mean():20.2f}")
    trials = figures["recovery"]
    back = sorted(PHASE if s["requests_until_back"] is None else s["requests_until_back"] for s in trials)
    lines += [
        "",
        f"tasks until a degraded agent's share falls below 5 %: {[s['tasks_until_gone'] for s in trials]}",
        f"requests until a recovered agent is selected again: {back}",
        f"tasks won by a dishonest bidder, of the first 100: {[trial['liar_tasks'] for trial in trials]}",
        "",
        f"{'agents':>7}{'messages':>10}{'bids':>6}{'kB':>6}{'answered':>10}   per request",
    ]
    for row in figures["by_size"]:
        size = f"{row['agents']:7}{row['messages']:10.1f}{row['bids']:6.1f}"
        lines.append(f"{size}{row['bytes'] / 1000:6.1f}{row['answered']:10.2f}")
    scopes = ", ".join(f"{row['scope']}: {row['beacons']:.0f}" for row in figures["by_scope"])
    flood = figures["storm"]
    ledger = figures["ledger"]
    lines += [
        "",
        f"messages per beacon that matches no agent, by TTL: {scopes}",
        f"flood of {flood['beacons']} beacons: {flood['onward']} sent or forwarded by other agents, "
        f"{flood['answered']:.0%} of honest requests answered, at most {flood['remembered']} cached per "
        "agent",
        f"rejected: {flood['refused']}",
        "",
        f"the registry registers {figures['registrations']:.0f} agents per CPU-second",
        f"a ledger of {ledger['records']} records is verified in {ledger['cpu_seconds']:.1f} CPU-seconds",
    ]
    return "\n".join(lines)
