"""Cores between calibrated bases, whose updates can be sparse, in place of dense signs of LoRA's factors."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.build.model_size import read_model_shape
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.presets import select_parts

MIN_HIDDEN = 256  # below which a core is most of a layer
MIN_CACHE_WIDTH = 128  # twice the rank, for the keys and the values
_USER_OPTIONS = (
    *("adapter.kind", "adapter.rank", "adapter.ranks", "adapter.alpha", "adapter.targets"),
    *("learner.optimizer", "exchange.selection", "exchange.codec"),
)


def choose_cores(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose cores and a sparse exchange where they are measured. A run that continues cores needs its start's."""
    has_start = bool(draft.recipe.adapter.start)
    has_cores = draft.values.get("adapter", {}).get("kind") == "cores"
    if _suits_cores(facts, draft) and (not has_start or (has_cores and _keeps_bases(facts))):
        yield from select_parts("text", *(() if has_start else ("cores",)), "sparse")
    elif has_cores:
        yield Choice("adapter.kind", "lora", "The start's cores continue as the factors that they amount to.")


def _suits_cores(facts: Facts, draft: Draft) -> bool:
    recipe = draft.recipe
    if not (facts.rows.labels and recipe.has_whitened_steps and recipe.gossips) or recipe.learner.prompts:
        return False
    if recipe.exchange.rule.name != "epidemic" or facts.context.keys.intersection(_USER_OPTIONS):
        return False
    if any(key.startswith(("exchange.selection.", "exchange.codec.")) for key in facts.context.keys):
        return False
    if (recipe.model.dtype, recipe.model.quantization) != ("float32", "none"):  # others round too differently
        return False
    shape = read_model_shape(recipe)
    return shape is not None and shape.hidden >= MIN_HIDDEN and shape.cache_width >= MIN_CACHE_WIDTH


def _keeps_bases(facts: Facts) -> bool:
    """Return whether every agent gets the start's bases. A device that is new to the run calibrates its own."""
    earlier = facts.context.earlier
    rows = facts.rows
    is_same = earlier is not None and (earlier.labels, earlier.template) == (rows.labels, rows.template)
    return not facts.on_devices or (is_same and "tasks.system" not in facts.context.keys)
