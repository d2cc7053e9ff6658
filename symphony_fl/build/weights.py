"""The work and the weight of agents with unequal numbers of rows (`learner.weights`).

The weights are part of the recipe, so all members agree on them. A sender multiplies its own change, and the merge
rules stay plain means.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from statistics import fmean, median_low

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError

MAX_CLAIM = 4.0  # factor by which a planned weight may differ from the median member's
MIN_RATIO = 2.0  # of the largest number of rows to the smallest, from which weights are planned


def fit_weights(sizes: Sequence[int]) -> list[float]:
    """Return weights in proportion to the agents' rows, within `MAX_CLAIM`; none if the numbers are similar."""
    if max(sizes) < MIN_RATIO * min(sizes):
        return []
    median = max(1, median_low(sizes))
    return [round(min(MAX_CLAIM, max(1 / MAX_CLAIM, size / median)), 2) for size in sizes]


def compute_weight(recipe: Recipe, agent: int) -> float:
    """Return an agent's weight over the mean; 1 for a late joiner."""
    weights: list[float] = getattr(recipe.learner, "weights", []) if recipe.learner.name == "grpo" else []
    return weights[agent] / fmean(weights) if agent < len(weights) else 1.0


def count_targets(recipe: Recipe, agent: int) -> int:
    """Return the supervised rows of an agent's step."""
    targets: int = getattr(recipe.learner, "supervised", 0)
    return max(1, round(targets * compute_weight(recipe, agent))) if targets else 0


def explain_unweighted(recipe: Recipe) -> str:
    """Return the condition that rules out weights in this run, or an empty string."""
    if not getattr(recipe.learner, "supervised", 0) or recipe.selfplay.name != "none":
        return "without supervised targets, or with self-play"
    if recipe.privacy.epsilon:
        return "in a private run"
    if recipe.cohorts.models or recipe.adapter.ranks:
        return "with several models or ranks"
    if recipe.gossips and recipe.exchange.robust.name != "none":
        return "with exchange.robust, which treats all updates alike"
    return ""


def check_weights(recipe: Recipe, weights: Sequence[float]) -> None:
    """Raise RecipeError unless every agent has a usable weight, and the run can apply it."""
    if not weights:
        return
    if condition := explain_unweighted(recipe):
        raise RecipeError(f"learner.weights: must be empty {condition}")
    if len(weights) != recipe.agents or not all(0 < weight < math.inf for weight in weights):
        raise RecipeError(
            f"learner.weights: must be empty, or a positive number for each of {recipe.agents} agents"
        )
    if max(weights) > MAX_CLAIM * median_low(weights):
        raise RecipeError(
            f"learner.weights: none may exceed {MAX_CLAIM:g} times the median, {median_low(weights):g}"
        )


def describe_weights(recipe: Recipe) -> str:
    """Return each agent's share in words; empty if they are equal."""
    shares = [compute_weight(recipe, agent) / recipe.agents for agent in range(recipe.agents)]
    if len(set(shares)) == 1:
        return ""
    return ", ".join(f"{share:.0%}" for share in shares) + " of the work and of the update, by agent"
