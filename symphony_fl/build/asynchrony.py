"""Round limits and validation of recipes with the `async_gossip` strategy.

Agents count their own rounds. A run is over when all of them together have done agents x rounds.
"""

from __future__ import annotations

from functools import partial

from symphony_fl.build.allowed_values import reject_value
from symphony_fl.config.exchange import EpidemicOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.strategy import AutonomousOptions, VirtualClockOptions
from symphony_fl.exchange.messages.header import ROUND_LIMIT
from symphony_fl.exchange.topology import Topology
from symphony_fl.simulation.device_profiles import check_hardware

RULES = ("average", "delta", "choco", "epidemic")
"""The rules that take updates whenever they come. `noloco` pairs steps of the same round."""

SYNCHRONOUS_OUTBOXES = 2  # a neighbour may be one whole round behind when a run resumes
TREE_OUTBOXES = 8  # rounds whose results a resumed run can deliver to an agent that was absent

AHEAD = 1  # rounds finished and not yet fetched; the backpressure of a slow network


def last_round(recipe: Recipe) -> int:
    """Return the highest round that an agent can reach: `rounds`, or the protocol's limit in an open-ended run.

    Under `async_gossip` it is `rounds * agents`, because one agent may do the work of all.
    """
    if isinstance(recipe.strategy, AutonomousOptions) and recipe.strategy.open_ended:
        return ROUND_LIMIT - 1
    return recipe.rounds * recipe.agents if recipe.asynchronous else recipe.rounds


def rounds_ahead(recipe: Recipe) -> int:
    """Return how many rounds an agent may finish before the server requests them (section 5.4.1).

    It is `AHEAD` under `async_gossip`, and otherwise 0.
    """
    return AHEAD if recipe.asynchronous else 0


def kept_outboxes(recipe: Recipe) -> int:
    """Return how many rounds of sent messages an agent retains, so that a server that lost them can recover them.

    Under `average` only a sender's newest update counts, so older ones are not needed.
    """
    if recipe.aggregates and not recipe.autonomous:
        return TREE_OUTBOXES
    if not recipe.asynchronous or recipe.exchange.rule.name == "average":
        return SYNCHRONOUS_OUTBOXES
    return max(SYNCHRONOUS_OUTBOXES, 1 + recipe.async_gossip.max_staleness)


def check_asynchronous(recipe: Recipe, topology: Topology) -> None:
    """Check the simulated devices and, under `async_gossip`, reject options that need all agents in the same round.

    Raises
    ------
    RecipeError
        Names the field, its value and the allowed values.
    """
    check_hardware(recipe)
    if not recipe.asynchronous:
        return
    exchange = recipe.exchange
    options = recipe.async_gossip
    rule = exchange.rule
    if rule.name not in RULES:
        _reject("exchange.rule", rule.name, f"one of {', '.join(RULES)}")
    if isinstance(rule, EpidemicOptions) and rule.combine != "agents":
        _reject(
            "exchange.rule.combine", rule.combine, "'agents', because other modes wait for complete rounds"
        )
    if exchange.robust.name != "none":
        _reject(
            "exchange.robust",
            exchange.robust.name,
            "'none', because robust aggregation needs all updates of a round",
        )
    if topology.period != 1:
        _reject("topology", topology.name, "a static graph")
    if options.start_with > recipe.agents:
        _reject("strategy.start_with", options.start_with, f"at most the number of agents, {recipe.agents}")
    if options.start_with and isinstance(recipe.clock, VirtualClockOptions):
        _reject(
            "strategy.start_with",
            options.start_with,
            "0 with the virtual clock, to keep the run reproducible",
        )


_reject = partial(reject_value, "async_gossip")
