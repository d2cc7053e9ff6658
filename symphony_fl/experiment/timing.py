"""Simulated time of the paradigms on the paper's devices, over links of several speeds (`round_time.py`).

All paradigms use the same devices, assigned round-robin; a trainer gets the first. `async_gossip` runs on its
own virtual clock, with the same devices and instant transfers, and its recorded times are used as they are.
"""

from __future__ import annotations

from symphony_fl.config.options import Recipe
from symphony_fl.metrics.history import History
from symphony_fl.simulation.device_profiles import (
    REFERENCE_SECONDS,
    SAMPLES_OF_SECONDS,
    Fleet,
    Hardware,
    recipe_fleet,
    speed_of,
)
from symphony_fl.simulation.round_time import evaluated_seconds

DEVICES = ("rtx4090", "rtx3060", "jetson_agx_orin", "m2")
FREE = "free"
LINKS = {"1": 1.0, "10": 10.0, "100": 100.0}
"""Link speeds in Mbit/s by name, for every node and both directions. With FREE, transfers take no time."""


def paper_fleet(agents: int) -> Fleet:
    """Build a fleet of the paper's devices with instant transfers."""
    nodes = tuple(Hardware(speed=speed_of(DEVICES[agent % len(DEVICES)])) for agent in range(agents))
    return Fleet(nodes, REFERENCE_SECONDS / SAMPLES_OF_SECONDS)


def timed_curves(history: History, recipe: Recipe) -> dict[str, list[tuple[float, float]]]:
    """Return (simulated seconds, accuracy) curves, keyed `accuracy/seconds/<link>`.

    Asynchronous runs have a curve only for instant transfers.
    """
    accuracy = history.mean("evaluate", "accuracy/mean")
    fleets = {FREE: paper_fleet(recipe.agents)}
    if recipe.asynchronous:
        fleets = {FREE: recipe_fleet(recipe)}
    else:
        fleets |= {name: fleets[FREE].connected(megabits) for name, megabits in LINKS.items()}
    curves = {}
    for name, fleet in fleets.items():
        seconds = evaluated_seconds(history, recipe, fleet)
        curves[f"accuracy/seconds/{name}"] = [
            (seconds[round_number], accuracy[round_number]) for round_number in sorted(seconds)
        ]
    return curves
