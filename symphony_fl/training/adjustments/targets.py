"""The step of a run whose rows have answers: no sampling, and whitened steps on the upper layers."""

from __future__ import annotations

import math
from collections.abc import Iterator

from symphony_fl.build.model_size import read_model_shape
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.training.choices import REMOVED, Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts, uses_own_loop
from symphony_fl.training.presets import select_parts

SAMPLING_OPTIONS = (
    "samples temperature clip_low clip_high normalization scale_rewards ratio ratio_cap kl_correction "
    "kl_reference truncation_penalty objective explore"
).split()
MIN_LAYERS = 8
FULL_RATE_ROWS = 128  # of all agents in a step, from which whitened steps take the preset's rate
SELECTORS = ("memory", "curriculum", "reward")


def drop_sampling(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Train on the targets alone, unless the run or the user needs samples. Raises RecipeError."""
    recipe = draft.recipe
    targets: int = getattr(recipe.learner, "supervised", 0)
    if not (uses_own_loop(recipe) and targets) or recipe.privacy.epsilon:
        return
    choices = select_parts("text", "unsampled")
    choices += [Choice(section, REMOVED, "It needs the rewards of samples.") for section in SELECTORS]
    unsampled = draft.apply(choices)
    options = [f"learner.{name}" for name in (*SAMPLING_OPTIONS, "kl", "supervise")]
    changed = [key for key in (*options, *SELECTORS) if unsampled.departs(key)]
    if not recipe.learner.prompts:
        if changed:
            raise LocalRecipeError(f"{changed[0]}: has no effect with learner.prompts=0; remove one of them")
        yield from choices
        return
    is_plain = facts.teaches and not facts.source.needs_samples(recipe, on_devices=facts.on_devices)
    needs_rewards = facts.has_other_models or recipe.cohorts.models or recipe.cohorts.share
    if is_plain and not (changed or needs_rewards or unsampled.departs("learner.prompts", "tasks.order")):
        yield from choices


def choose_optimizer(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose whitened steps with their exchange and layers, where they are measured or the user asks for them."""
    recipe = draft.recipe
    if not uses_own_loop(recipe):
        return
    choices = select_parts("text", "whitened")
    has_cores = facts.asks_for_cores  # any exchange suits them
    if recipe.gossips and recipe.exchange.rule.name == "epidemic" and not has_cores:
        choices += select_parts("text", "signs")
    whitened = draft.apply(choices)
    if recipe.has_whitened_steps or (
        has_cores
        and not recipe.privacy.epsilon
        and not whitened.departs("learner.optimizer", "learner.beta2")
    ):
        if whitened.departs("exchange.selection"):
            choices = select_parts("text", "whitened")
    elif not _suits_whitening(facts, draft) or whitened.departs(
        "learner.optimizer", "learner.beta2", "exchange.selection", "exchange.rule", "exchange.codec"
    ):
        return
    yield from choices
    yield _choose_rate(draft)
    shape = read_model_shape(recipe)
    if shape and shape.layers > MIN_LAYERS and not (recipe.adapter.start or _has_experts(facts)):
        reason = "The backward pass ends at the first adapted layer, and updates are smaller."
        layers = round(facts.source.layer_share * shape.layers)
        yield Choice("adapter.layers", max(MIN_LAYERS, layers), reason)


def _choose_rate(draft: Draft) -> Choice:
    """Lower the rate with the root of the rows that the agents average in a step."""
    learner = draft.values["learner"]
    agents = 1 if draft.recipe.strategy.name == "isolated" else draft.recipe.agents
    rows = agents * max(learner.get("supervised", 0), learner["prompts"])
    rate = learner["learning_rate"] * min(1.0, math.sqrt(rows / FULL_RATE_ROWS))
    return Choice(
        "learner.learning_rate", float(f"{rate:.2g}"), "A step on fewer rows is noisier, so it is shorter."
    )


def _suits_whitening(facts: Facts, draft: Draft) -> bool:
    """Return whether the run is of a kind on which whitened steps are measured."""
    recipe = draft.recipe
    adapter = recipe.adapter
    if recipe.tasks.thinking or facts.has_other_models or _has_experts(facts):
        return False
    is_usual = adapter.targets == ["all-linear"] and bool(adapter.layers or not adapter.start)
    if adapter.kind != "cores" and not (adapter.kind == "lora" and is_usual):
        return False
    if recipe.strategy.name == "async_gossip" or (recipe.gossips and recipe.exchange.rule.name != "epidemic"):
        return False
    if getattr(recipe.learner, "schedule", "") != "linear":  # steps of full length never settle
        return False
    if facts.source.suits_whitening:
        return True
    return not recipe.learner.prompts and (bool(facts.rows.labels) or facts.rows.metric in ("json", "sql"))


def _has_experts(facts: Facts) -> bool:
    metadata = read_model_metadata(facts.asked.model.name, facts.asked.model.revision)
    return metadata is not None and metadata.has_experts
