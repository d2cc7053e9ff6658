"""Validation of recipes with the `tree` rule."""

from __future__ import annotations

from symphony_fl.build.allowed_values import AllowedValues, check_allowed_values
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.exchange.aggregation.tree import SHARED_MASKS

_SINGLE_UPDATES = "agents receive sums, not single updates"
_ALLOWED: AllowedValues = {
    "strategy.name": (("gossip", "autonomous"), "agents must share their rounds"),
    "exchange.selection.name": (SHARED_MASKS, "sums stay sparse only on a shared mask"),
    "exchange.selection.schedule.name": (
        ("constant", "linear", "exponential", "budget"),
        "all agents must select the same parameters",
    ),
    "exchange.robust.name": (("none",), _SINGLE_UPDATES),
    "ledger": ((False,), _SINGLE_UPDATES),
    "selfplay.share": ((0,), "agents have no fixed neighbours"),
    "adversary.ahead": ((0,), "relays sum only the current round"),
}
_ALLOWED_IN_STEP: AllowedValues = {
    "exchange.transport": (("superlink",), "for direct connections, set strategy=autonomous"),
    "exchange.encryption": (("none",), "a sum is rerouted when its relay fails"),
    "topology.name": (("ring",), "the tree replaces the graph, so keep the default"),
}


def check_tree(recipe: Recipe) -> None:
    """Raise RecipeError for an option that in-network aggregation cannot honour."""
    if not recipe.aggregates:
        return
    check_allowed_values(recipe, _ALLOWED, "exchange.rule = 'tree'")
    if not recipe.autonomous:
        check_allowed_values(recipe, _ALLOWED_IN_STEP, "exchange.rule = 'tree'")
    if recipe.adversary.attack.name == "equivocate":
        raise RecipeError("adversary.attack = 'equivocate': has no effect with exchange.rule = 'tree'")
    if isinstance(recipe.strategy, AutonomousOptions) and not recipe.strategy.max_wait:
        raise RecipeError(
            "strategy.max_wait = 0: must be above 0 for exchange.rule = 'tree', whose relays wait"
        )
