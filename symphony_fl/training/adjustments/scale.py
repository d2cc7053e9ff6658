"""The learning rate, the warm-up and the group size for the model's size."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.training.adjustments.exchange import matches_rate
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts, uses_own_loop
from symphony_fl.training.presets import select_parts

UNMATCHED_FACTOR = 0.25  # on the rate, where the outer step is not matched to FedAvg's


def scale_learner(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Scale the presets, which suit a small model."""
    asked = facts.asked
    scale = facts.scale
    learner = draft.values["learner"]
    factor = scale.target_factor if facts.is_supervised else scale.rate_factor
    rate = float(f"{learner['learning_rate'] * factor:.2g}")
    if rate != learner["learning_rate"]:
        reason = f"The number and size of the weights allow {factor:.2g} of the preset's {learner['learning_rate']:g}."
        yield Choice("learner.learning_rate", rate, reason)
    if asked.gossips and asked.exchange.rule.name == "epidemic" and not matches_rate(facts):
        yield Choice(
            "learner.learning_rate", rate * UNMATCHED_FACTOR, f"An unmatched outer step amplifies {rate:g}."
        )
    if uses_own_loop(asked) and scale.warmup > learner.get("warmup", 0):
        yield Choice(
            "learner.warmup", scale.warmup, "A large model warms up for a tenth of its minimum steps."
        )
    if uses_own_loop(asked) and not asked.privacy.epsilon:
        yield from select_parts("general", "backtrack")
    if not facts.is_supervised and scale.samples > learner["samples"]:
        yield Choice("learner.samples", scale.samples, "A large model without targets takes larger groups.")
