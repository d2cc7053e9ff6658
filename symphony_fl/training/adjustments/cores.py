"""Cores between calibrated bases, whose updates can be sparse, in place of dense signs of LoRA's factors."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.build.model_size import read_model_shape
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.presets import select_parts

SCALE = 2.0  # alpha over the rank
MIN_HIDDEN = 256  # below which a core is most of a layer
MIN_CACHE_WIDTH = 128  # twice the rank, for the keys and the values
_USER_OPTIONS = (
    *("adapter.kind", "adapter.rank", "adapter.ranks", "adapter.alpha", "adapter.targets"),
    *("learner.optimizer", "exchange.selection", "exchange.codec"),
)


def choose_cores(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose cores and a sparse exchange where they are measured or asked for. A run with a start needs its cores."""
    recipe = draft.recipe
    has_cores = recipe.adapter.kind == "cores"
    is_asked = has_cores and "adapter.kind" in facts.context.keys
    can_start = not recipe.adapter.start or (has_cores and _keeps_bases(facts))
    if not (is_asked or (can_start and _suits_cores(facts, draft))):
        if has_cores:
            yield Choice(
                "adapter.kind", "lora", "The start's cores continue as the factors that they amount to."
            )
        return
    if not recipe.adapter.start:
        shape = select_parts("text", "cores")
        yield from shape
        yield Choice(
            "adapter.alpha", SCALE * draft.apply(shape).recipe.adapter.rank, "Cores keep LoRA's scale."
        )
    if recipe.has_whitened_steps:
        yield from select_parts("text", "momentum")
        if recipe.gossips and recipe.exchange.rule.name == "epidemic":
            yield from select_parts("text", "sparse")


def _suits_cores(facts: Facts, draft: Draft) -> bool:
    recipe = draft.recipe
    is_measured = bool(facts.rows.labels) or facts.rows.metric == "json"
    if not (is_measured and recipe.has_whitened_steps and recipe.gossips) or recipe.learner.prompts:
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
    """Return whether the start's bases suit the task and reach all agents. A new device calibrates its own."""
    earlier = facts.context.earlier
    rows = facts.rows
    if earlier is None or earlier.metric != rows.metric:
        return False
    is_same = (earlier.labels, earlier.template) == (rows.labels, rows.template)
    return not facts.on_devices or (is_same and "tasks.system" not in facts.context.keys)
