"""Validation of recipes with the `autonomous` strategy."""

from __future__ import annotations

from symphony_fl.build.allowed_values import AllowedValues, check_allowed_values
from symphony_fl.config.exchange import EpidemicOptions, SparseOptions
from symphony_fl.config.learning import GRPOOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.strategy import AutonomousOptions

_RULE = EpidemicOptions()
_ALLOWED: AllowedValues = {
    "exchange.transport": (("iroh",), "agents must reach each other without the server"),
    "exchange.rule.name": (("epidemic", "tree"), "only their states can be reconciled after a partition"),
    "exchange.rule.combine": (("agents",), "'senders' stores a dense copy of each incomplete round"),
    "exchange.rule.window": ((_RULE.window,), "set strategy.window instead"),
    "exchange.rule.hops": ((_RULE.hops,), "set strategy.window instead"),
    "exchange.rule.forwarding": ((_RULE.forwarding,), "agents fetch each update from any peer that has it"),
    "adapter.ranks": (([],), "all agents share one state"),
}


def check_autonomous(recipe: Recipe) -> None:
    """Raise RecipeError for an option that an autonomous run cannot honour."""
    if not isinstance(recipe.strategy, AutonomousOptions):
        return
    if recipe.agents < 2:
        raise RecipeError(f"agents = {recipe.agents}: must be at least 2 for strategy 'autonomous'")
    check_allowed_values(recipe, _ALLOWED, "strategy 'autonomous'")
    if not recipe.strategy.open_ended:
        return
    learner = recipe.learner
    selection = recipe.exchange.selection
    for field, linear in (
        ("learner.schedule", isinstance(learner, GRPOOptions) and learner.schedule == "linear"),
        (
            "exchange.selection.schedule",
            isinstance(selection, SparseOptions) and selection.schedule.name == "linear",
        ),
    ):
        if linear:
            raise RecipeError(f"{field} = 'linear': an open-ended run has no last round; use 'constant'")
