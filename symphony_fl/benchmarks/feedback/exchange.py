"""Transfer of feedback between agents: DPO on the same synthetic pairs, distributed in three ways.

    gossip     four agents with a quarter of the pairs each, with the recipe `feedback`
    pooled     one agent with all pairs and four times the batch size, so as many pairs per round
    quarter    one agent with a quarter of the pairs

Agents train only on feedback here. The metrics of gossip are means over its agents.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from symphony_fl.benchmarks.feedback.algorithms import ALONE, Figures, learnt_here

AGENTS = 4
PAIRS = 500
FEW = 200
BATCH = 32


def spread(seed: int, pairs: int = PAIRS) -> dict[str, Figures]:
    """Train with DPO on `pairs` simulated preference pairs in three ways; return each final `agreement` and `win_rate`.

    The keys are `gossip` (four agents with a quarter each; also has `kilobytes` sent per agent), `pooled` (one agent
    with all) and `quarter` (one agent with a quarter).
    """
    pooled = learnt_here([f"feedback.source.records={pairs}", f"feedback.batch={AGENTS * BATCH}"], seed)
    quarter = learnt_here([f"feedback.source.records={pairs // AGENTS}", f"feedback.batch={BATCH}"], seed)
    return {"gossip": _run_gossip(seed, pairs), "pooled": pooled, "quarter": quarter}


def _run_gossip(seed: int, pairs: int) -> Figures:
    """Train four gossiping agents on `pairs` pairs; return their mean `agreement`, `win_rate` and `kilobytes` sent."""
    overrides = [
        *ALONE[2:],
        f"agents={AGENTS}",
        f"feedback.source.records={pairs}",
        f"feedback.batch={BATCH}",
        f"seed={seed}",
    ]
    result, metrics = whole_run("feedback", overrides)
    after = {name: metrics[name][1] for name in ("agreement", "win_rate")}
    return after | {"kilobytes": result["bytes_sent_per_agent"] / 1000}


def whole_run(recipe_name: str, overrides: Sequence[str]) -> tuple[dict[str, Any], Figures]:
    """Run a recipe in-process; return its result and, with feedback, [before, after] of `agreement` and `win_rate`."""
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.config.recipe import load_recipe
    from symphony_fl.launch.runtime import IN_PROCESS, runner
    from symphony_fl.metrics.history import History

    recipe = check_recipe(load_recipe(recipe_name, [*overrides, "tasks.evaluate_every=1000"]))
    with tempfile.TemporaryDirectory() as folder, runner(IN_PROCESS) as run:
        result = run(recipe, Path(folder) / "run", lambda line: None)
        history = History(Path(folder) / "run" / "history.jsonl")
        metrics = {name: history.mean("evaluate", f"feedback/{name}") for name in ("agreement", "win_rate")}
    return result, {
        name: [by_round[0], by_round[recipe.rounds]] for name, by_round in metrics.items() if by_round
    }
