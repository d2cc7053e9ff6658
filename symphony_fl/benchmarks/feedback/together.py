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
    """Run with and without feedback, and return the [before, after] metrics of `algorithms.learnt`."""
    return {"both": _run_selfplay(seed, *TAUGHT), "self-play": _run_selfplay(seed)}


def _run_selfplay(seed: int, *overrides: str) -> Figures:
    result, feedback_metrics = whole_run("selfplay", [*ALONE, *overrides, f"seed={seed}"])
    return {"skills": [result["accuracy_before"], result["accuracy_after"]]} | feedback_metrics
