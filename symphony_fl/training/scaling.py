"""Defaults that depend on the number and the size of the base model's weights. docs/train.md has the sources."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.learning.model.weight_scale import read_weight_scale

DEFAULT_PARAMETERS = 1e9  # if the hub serves no tensor shapes
SMALL = 4e8  # parameters up to which the tuned settings apply
LARGE = 7e9  # parameters from which the published ones do
LARGE_RATE_FACTOR = 0.05  # gives 2e-4 for targets and 2.5e-5 for GRPO
MEDIUM = 1.7e9
MEDIUM_TARGET_FACTOR = 0.75  # measured on SQL
TUNED_WEIGHTS = 0.19  # root mean square of the model on which the presets were tuned
USUAL_WEIGHTS = 0.02  # the common initialization, if the checkpoint does not show it
SMALL_STEPS = 24
LARGE_STEPS = 100


@dataclass(frozen=True)
class ModelScale:
    """The defaults for a model size.

    Attributes
    ----------
    rate_factor, target_factor : the factors on a small model's rates, without and with supervised targets.
    warmup, min_steps : optimizer steps of each agent.
    samples : the group size of a run without supervised targets.
    """

    rate_factor: float
    target_factor: float
    warmup: int
    min_steps: int
    samples: int


def count_parameters(recipe: Recipe) -> float:
    """Return the size of the recipe's base model, without loading its weights."""
    metadata = read_model_metadata(recipe.model.name, recipe.model.revision)
    return (metadata and metadata.parameters) or DEFAULT_PARAMETERS


def compare_weights(recipe: Recipe) -> float:
    """Return the size of the model's weights over `TUNED_WEIGHTS`, as the nearest power of two up to 1."""
    size = read_weight_scale(recipe.model.name, recipe.model.revision) or USUAL_WEIGHTS
    return min(1.0, 2.0 ** round(math.log2(size / TUNED_WEIGHTS)))


def describe_assumed_weights(recipe: Recipe) -> list[str]:
    """Return a note if the default learning rate rests on `USUAL_WEIGHTS` instead of the checkpoint."""
    if read_weight_scale(recipe.model.name, recipe.model.revision):
        return []
    return [
        "note: the size of this model's weights is unknown, so the default learning rate is a cautious one"
    ]


def choose_scale(recipe: Recipe, *, by_weights: bool = True) -> ModelScale:
    """Interpolate geometrically between the settings of `SMALL` and `LARGE` models; for targets, through `MEDIUM`.

    With `by_weights`, small weights lower the rates too.
    """
    parameters = count_parameters(recipe)
    position = min(1.0, max(0.0, math.log(parameters / SMALL, LARGE / SMALL)))
    steps = round(SMALL_STEPS * (LARGE_STEPS / SMALL_STEPS) ** position)
    warmup = steps // 10 if position else 0
    sizes, factors = np.log([(SMALL, MEDIUM, LARGE), (1, MEDIUM_TARGET_FACTOR, LARGE_RATE_FACTOR)])
    target_factor = math.exp(np.interp(math.log(parameters), sizes, factors))
    ceiling = compare_weights(recipe) if by_weights else 1.0
    return ModelScale(
        rate_factor=min(LARGE_RATE_FACTOR**position, ceiling),
        target_factor=min(target_factor, ceiling),
        warmup=warmup,
        min_steps=steps,
        samples=8 if parameters >= 1e9 else 4,
    )
