"""Interference between self-play and feedback training in one run.

One agent proposes its own tasks, as in the default recipe, with and without training on simulated preferences
after each round's steps.
"""

from __future__ import annotations

from symphony_fl.benchmarks.feedback.algorithms import Figures
from symphony_fl.benchmarks.feedback.exchange import whole_run

ALONE = (
    "agents=1",
    "strategy=isolated",
    "rounds=12",
    "learner.steps=8",
    "selfplay.weight=0.05",
    "selfplay.kl=1",
    "tasks.held_out=100",
)
TAUGHT = ("feedback=lessons", "feedback.source=taste", "feedback.learning_rate=0.002")


def together(seed: int) -> dict[str, Figures]:
    """Run self-play with simulated feedback (`both`) and without (`self-play`); return their [before, after] metrics.

    Both have `skills`, the held-out accuracy; the first also has `agreement` and `win_rate`.
    """
    return {"both": _run_selfplay(seed, *TAUGHT), "self-play": _run_selfplay(seed)}


def _run_selfplay(seed: int, *overrides: str) -> Figures:
    """Run one self-play agent; return [before, after] of its accuracy (`skills`) and of any feedback metrics."""
    result, feedback_metrics = whole_run("selfplay", [*ALONE, *overrides, f"seed={seed}"])
    return {"skills": [result["accuracy_before"], result["accuracy_after"]]} | feedback_metrics
