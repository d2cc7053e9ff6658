"""Construction of a recipe's strategy from its options."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from flwr.serverapp.strategy import Strategy

from strategies.async_gossip import AsyncGossip
from strategies.asynchrony.clocks import Clock, VirtualClock, WallClock
from strategies.centralized import Centralized
from strategies.fedavg import RecordedFedAvg
from strategies.gossip import Gossip
from strategies.grids.adaptive_timeouts import AdaptiveTimeouts
from strategies.isolated import isolated
from strategies.recorder import Recorder
from strategies.roster import Roster
from strategies.tree_gossip import TreeGossip
from symphony_fl.build.components import recipe_rule, recipe_topology
from symphony_fl.config.exchange import TreeOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.strategy import FedAvgOptions, VirtualClockOptions
from symphony_fl.registry import builder
from symphony_fl.simulation.device_profiles import recipe_fleet, round_seconds

Loop = Strategy | AsyncGossip
"""A driver of a run's rounds."""
KEPT_CHANGES = 16  # steps of sparse changes that the server retains for workers that miss some


def build_strategy(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build the recipe's strategy for a network that has finished `finished` rounds.

    Raises
    ------
    RecipeError
        A run of this strategy cannot be resumed.
    """
    name = recipe.strategy.name
    if name not in _STRATEGIES:
        build = builder("strategies", name)
        strategy: Strategy = build(recipe=recipe, roster=roster, recorder=recorder, finished=finished)
        return strategy
    return _STRATEGIES[name](recipe, roster, recorder, finished)


def _build_gossip(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build synchronous gossip, with in-network aggregation under the `tree` rule."""
    if isinstance(rule := recipe.exchange.rule, TreeOptions):
        return TreeGossip(
            rule.fan_in, roster, recorder, finished=finished, silence=recipe.limits.round_timeout
        )
    return Gossip(
        recipe_topology(recipe),
        roster,
        recorder,
        finished=finished,
        everybody=_needs_full_roster(recipe),
        silence=recipe.limits.round_timeout,
        guests_after=recipe.guests.after,
    )


def _build_async_gossip(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build asynchronous gossip on the recipe's virtual or wall clock. It resumes from the history, not `finished`."""
    options = recipe.async_gossip
    max_timeout = recipe.limits.round_timeout
    clock: Clock
    if isinstance(recipe.clock, VirtualClockOptions):
        clock = VirtualClock(partial(round_seconds, recipe), recipe_fleet(recipe))
    else:
        recorded = recorder.history.own_rounds().values()
        clock = WallClock(passed=max((max(times.values()) for times in recorded), default=0.0))
    timeouts = AdaptiveTimeouts(options.deadline, options.deadline_floor, max_timeout)
    return AsyncGossip(
        recipe_topology(recipe),
        roster,
        recorder,
        clock=clock,
        timeouts=timeouts,
        rounds=recipe.rounds,
        everybody=_needs_full_roster(recipe),
    )


def _needs_full_roster(recipe: Recipe) -> bool:
    """Return whether agents need every agent's key, because they forward updates or answer requests."""
    return recipe.requests or recipe_rule(recipe, size=1, agent=0).forwards


def _build_isolated(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build the baseline without any exchange, continuing after round `finished`."""
    return isolated(roster, recorder, finished=finished, silence=recipe.limits.round_timeout)


def _build_fedavg(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build the FedAvg baseline. Raises RecipeError if rounds are finished, since it cannot be resumed."""
    if finished:
        raise RecipeError(
            "strategy = 'fedavg': cannot be resumed, because the server does not persist the global adapter"
        )
    assert isinstance(recipe.strategy, FedAvgOptions)
    return RecordedFedAvg(roster, recorder, recipe.strategy.dtype)


def _build_centralized(recipe: Recipe, roster: Roster, recorder: Recorder, finished: int) -> Loop:
    """Build the baseline in which one agent trains on the others' rollouts, continuing after round `finished`."""
    options = recipe.centralized
    return Centralized(
        roster,
        recorder,
        rounds=recipe.rounds,
        finished=finished,
        lag=options.lag,
        fanout=options.fanout,
        kept=_count_retained_steps(recipe),
        timeout=recipe.limits.round_timeout,
    )


def _count_retained_steps(recipe: Recipe) -> int:
    """Return how many steps of weights the server retains for workers that miss some.

    Sparse changes build on one another, so many are needed; of full weights, only those due next. Over slow
    links none are retained, because there the weights are stale from their transfer time.
    """
    options = recipe.centralized
    if options.bandwidth:
        return 0
    return KEPT_CHANGES if options.send == "changes" else options.lag + 1


_STRATEGIES: dict[str, Callable[[Recipe, Roster, Recorder, int], Loop]] = {
    "gossip": _build_gossip,
    "async_gossip": _build_async_gossip,
    "fedavg": _build_fedavg,
    "isolated": _build_isolated,
    "centralized": _build_centralized,
}
