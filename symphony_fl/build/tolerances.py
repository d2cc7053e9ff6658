"""Bounds on the rounding differences between sampling and recomputing the same tokens.

Sampling reads one token at a time and training reads whole sequences, so they round differently. The error of a logit
is proportional to the machine epsilon of `model.dtype`, and the temperature divides it. Quantization adds none, because
both passes use the same weights. The factors leave a margin over honest SmolLM2-135M rollouts.
"""

from __future__ import annotations

from symphony_fl.config.options import Recipe
from symphony_fl.config.strategy import CentralizedOptions

_EPSILON = {"float32": 2.0**-23, "float16": 2.0**-10, "bfloat16": 2.0**-7}
_MAX_CDF_DISTANCE = 0.5  # a distance never exceeds 1, so a larger tolerance would soon accept any token


def derive_rollout_tolerances(recipe: Recipe) -> tuple[float, float]:
    """Return the trainer's tolerances for a worker's token: on its log-probability, and on its draw's CDF distance.

    Recipe values that equal their defaults are widened with the rounding error; others are returned as they are.
    """
    options = recipe.centralized
    defaults = CentralizedOptions()
    unit = _compute_rounding_unit(recipe)
    logprob = options.tolerance
    cdf = options.chance_tolerance
    if logprob == defaults.tolerance:
        logprob = max(logprob, 96 * unit)
    if cdf == defaults.chance_tolerance:
        cdf = min(max(cdf, 24 * unit), _MAX_CDF_DISTANCE)
    return logprob, cdf


def derive_mismatch_limit(recipe: Recipe) -> float:
    """Return the largest mean log-probability difference per token that rounding explains.

    There is no limit with rollout workers: their weights lag or are compressed, and the trainer verifies each token.
    """
    if isinstance(recipe.strategy, CentralizedOptions) and recipe.agents > 1:
        return float("inf")
    return max(1e-3, 16 * _compute_rounding_unit(recipe))


def _compute_rounding_unit(recipe: Recipe) -> float:
    """Return the machine epsilon of the products, divided by the sampling temperature if that is below 1."""
    dtype = "bfloat16" if recipe.model.autocast else recipe.model.dtype
    return _EPSILON[dtype] / min(1.0, recipe.learner.temperature)
