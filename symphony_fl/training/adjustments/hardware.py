"""The precision and the batch for this machine."""

from __future__ import annotations

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.placement import select_accelerators
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.learning.model.hardware import expire_probe
from symphony_fl.training.choices import Choice, list_choices
from symphony_fl.training.draft import Draft
from symphony_fl.training.duration import estimate_durations
from symphony_fl.training.facts import Facts
from symphony_fl.training.length import (
    has_enough_rounds,
)
from symphony_fl.training.precision import choose_cpu_precision, choose_precision, suits_autocast

BATCH_FACTORS = (4, 2)
_BATCH_KEYS = ("learner.prompts", "learner.supervised")
_PRECISION_REASON = "It is the preferred precision that fits this hardware."
_AUTOCAST = Choice("model.autocast", True, "This CPU multiplies bfloat16 much faster than float32.")


def fit_hardware(facts: Facts, draft: Draft) -> tuple[list[Choice], list[str]]:
    """Return the choices for this machine, and notes on them; none if the agents run elsewhere."""
    expire_probe()
    if facts.on_devices or read_cluster_address():
        return [], []
    if accelerators := select_accelerators(facts.asked.model.device):
        precision, notes = choose_precision(check_recipe(draft.recipe), accelerators, facts.context.keys)
    else:
        precision, notes = choose_cpu_precision(facts.asked, facts.context.keys)
    choices = list(list_choices({"model": precision}, _PRECISION_REASON))
    if not (accelerators or facts.has_other_models) and suits_autocast(draft.apply(choices).recipe):
        choices.append(_AUTOCAST)
    if accelerators and not (facts.source.rounds or facts.asked.privacy.epsilon):
        batch = _enlarge_batch(facts, draft.apply(choices).ignore(*_BATCH_KEYS))
        if not draft.apply(batch).departs(*_BATCH_KEYS):
            choices += batch
    return choices, notes


def _enlarge_batch(facts: Facts, draft: Draft) -> list[Choice]:
    """Return the largest batch that leaves enough rounds; no choice if that is the preset's."""
    sizes = draft.recipe.learner.model_dump(include={"prompts", "supervised"})
    reason = "On an accelerator, a decoding step takes as long for many rows as for few."
    for factor in BATCH_FACTORS:
        choices = [Choice(f"learner.{key}", factor * size, reason) for key, size in sizes.items()]
        recipe = draft.apply(choices).recipe
        if has_enough_rounds(recipe, estimate_durations(recipe, facts.context.model), facts.minutes):
            return choices
    return []
