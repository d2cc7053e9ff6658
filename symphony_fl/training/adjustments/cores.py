"""Adapters whose updates can be sparse, in place of dense signs of both factors: cores, or single components."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.build.sources import find_starter
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.model_check import CORE_ASPECT
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.presets import select_parts

MIN_LABELS = 21  # on seven labels, cores cost two points
SCALE = 2.0  # alpha over the rank
_USER_OPTIONS = (
    "adapter.kind",
    "adapter.rank",
    "adapter.ranks",
    "adapter.alpha",
    "adapter.targets",
    "learner.optimizer",
)


def choose_cores(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose cores and a sparse exchange where they are measured or asked for. A run with a start needs its cores."""
    recipe = draft.recipe
    has_cores = recipe.adapter.kind == "cores"
    can_start = not recipe.adapter.start or (has_cores and _keeps_bases(facts))
    if not (facts.asks_for_cores or (can_start and _suits_cores(facts, draft))):
        if has_cores:
            yield Choice(
                "adapter.kind", "lora", "The start's cores continue as the factors that they amount to."
            )
        return
    if not recipe.adapter.start:
        shape = select_parts("text", "cores")
        targeted = [*shape, *select_parts("text", "modules")]
        if not find_starter(recipe) and _fits_model(draft.apply(targeted).recipe):
            shape = targeted
        yield from shape
        yield Choice(
            "adapter.alpha", SCALE * draft.apply(shape).recipe.adapter.rank, "Cores keep LoRA's scale."
        )
    if recipe.has_whitened_steps:
        yield from select_parts("text", "momentum")
        if recipe.gossips and recipe.exchange.rule.name == "epidemic":
            yield from select_parts("text", "sparse")
            yield from _choose_outer_step(facts, "text")


def choose_sparse_factors(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose a sparse exchange if the user trains one component per round."""
    recipe = draft.recipe
    if getattr(recipe.learner, "one_component", False) and _can_be_sparse(facts, recipe):
        yield from select_parts("tools", "sparse")
        yield from _choose_outer_step(facts, "tools")


def _choose_outer_step(facts: Facts, preset: str) -> Iterator[Choice]:
    if not _sets_exchange(facts, "rule", "selection", "codec"):
        yield from select_parts(preset, "outer_step")


def _can_be_sparse(facts: Facts, recipe: Recipe) -> bool:
    """Return whether the run would send dense signs, and the user has left its adapter and exchange open."""
    if not (recipe.has_whitened_steps and recipe.gossips and recipe.exchange.rule.name == "epidemic"):
        return False
    return not (facts.context.keys.intersection(_USER_OPTIONS) or _sets_exchange(facts, "selection", "codec"))


def _suits_cores(facts: Facts, draft: Draft) -> bool:
    recipe = draft.recipe
    is_measured = len(facts.rows.labels) >= MIN_LABELS or facts.rows.metric in ("json", "sql")
    if not (is_measured and _can_be_sparse(facts, recipe)) or recipe.learner.prompts:
        return False
    if (recipe.model.dtype, recipe.model.quantization) != ("float32", "none"):  # others round too differently
        return False
    return bool(recipe.adapter.start) or _fits_model(
        draft.apply(select_parts("text", "cores", "modules")).recipe
    )


def _sets_exchange(facts: Facts, *parts: str) -> bool:
    """Return whether the user has set one of these components of the exchange, or one of their options."""
    return any(f"{key}.".startswith(f"exchange.{part}.") for key in facts.context.keys for part in parts)


def _fits_model(recipe: Recipe) -> bool:
    """Return whether the model has layers of all the adapter's targets, and each is larger than a core."""
    metadata = read_model_metadata(recipe.model.name, recipe.model.revision)
    rank = recipe.adapter.rank
    shapes = metadata.shapes if metadata else {}
    found = [
        [shapes[name] for name in shapes if name.endswith(f".{target}.weight")]
        for target in recipe.adapter.targets
    ]
    return all(found) and all(
        len(shape) == 2 and shape[0] >= rank and shape[1] >= CORE_ASPECT * rank
        for own in found
        for shape in own
    )


def _keeps_bases(facts: Facts) -> bool:
    """Return whether the start's bases suit the task and reach all agents. A new device calibrates its own."""
    earlier = facts.context.earlier
    rows = facts.rows
    if earlier is None or earlier.metric != rows.metric:
        return False
    is_same = (earlier.labels, earlier.template) == (rows.labels, rows.template)
    return not facts.on_devices or (is_same and "tasks.system" not in facts.context.keys)
