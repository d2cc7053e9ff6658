"""Conversion of Flower's run config to a recipe that fits the federation. An empty value means unset."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial
from logging import INFO
from pathlib import Path

from flwr.common import log
from flwr.serverapp import Grid

from strategies.node_count import count_deployed_nodes, count_simulated_nodes
from symphony_fl.build.checks import check_recipe, run_preflight
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_data_path
from symphony_fl.config.recipe import RecipeError, load_recipe, recipe_names
from symphony_fl.environment import hide_password
from symphony_fl.launch.feasible import check_needs_no_devices

RECIPE_OPTIONS = {
    "num-server-rounds": "rounds",
    "agents": "agents",
    "model": "model.name",
    "topology": "topology.name",
    "density": "exchange.selection.density",
    "learning-rate": "learner.learning_rate",
    "seed": "seed",
}
_report = partial(log, INFO, "symphony: %s")


def resolve_recipe(config: Mapping[str, object], grid: Grid, *, on_devices: bool) -> Recipe:
    """Return the checked recipe of a run.

    A bundled recipe shrinks to the SuperNodes available. A count from the run config or a recipe file never changes.
    `on_devices` is True for a deployment on real devices, and False for a simulation.

    Raises
    ------
    RecipeError
        A setting is invalid, or the simulation has too few SuperNodes.
    """
    name = str(config["recipe"]) or "default"
    data = str(config.get("data", ""))
    overrides = _collect_overrides(config)
    if data:
        _check_data_settings(data, name, overrides)
    # With `data`, only the size of the network is known before the model is loaded.
    sizing = [item for item in overrides if not data or item.startswith(("agents", "limits.", "strategy"))]
    draft = load_recipe(name, sizing)
    if not on_devices:
        check_needs_no_devices(draft)
    agents = draft.agents
    if name in recipe_names() and _find_override(overrides, "agents") is None:
        agents = _count_agents(grid, draft, draft.agents, on_devices)
    elif not on_devices:
        required = min(agents, draft.async_gossip.start_with or agents)
        if (available := _count_agents(grid, draft, required, on_devices)) < required:
            raise RecipeError(
                f"agents = {agents}: the simulation has SuperNodes for only {available}; {_suggest_nodes(draft)}"
            )
    if agents < draft.agents:
        _report(f"running {agents} agent(s) instead of {draft.agents}, to fit the number of SuperNodes")
    if data:
        return _plan_from_data(data, agents, overrides, on_devices)
    if agents == draft.agents:
        return check_recipe(draft, local=not on_devices)
    try:
        return check_recipe(load_recipe(name, [*overrides, f"agents={agents}"]), local=not on_devices)
    except RecipeError as error:
        check_recipe(draft, local=not on_devices)  # raises if the agent count is not the cause
        fix = "start more SuperNodes and raise their num-partitions" if on_devices else _suggest_nodes(draft)
        raise RecipeError(f"recipe {name!r} cannot run with {agents} agent(s): {error}; {fix}") from None


def _collect_overrides(config: Mapping[str, object]) -> list[str]:
    """Return the run config's `overrides` and its shorthand keys as `option=value` items.

    Raises RecipeError for bad quoting, or an option that is set both ways.
    """
    try:
        overrides = shlex.split(str(config["overrides"]))
    except ValueError as error:
        raise RecipeError(f"overrides = {config['overrides']!r}: {error}") from None
    for key, option in RECIPE_OPTIONS.items():
        if (value := config.get(key, "")) == "":
            continue
        if _find_override(overrides, option) is not None:
            raise RecipeError(f"{key} = {value!r}: overrides also sets {option}; remove one of the two")
        overrides.append(f"{option}={value}")
    return overrides


def _find_override(overrides: list[str], option: str) -> str | None:
    """Return the last value given for an option, or None. `topology=ring` is short for `topology.name=ring`."""
    for item in reversed(overrides):
        key, _, value = item.partition("=")
        if option in (key, f"{key}.name"):
            return value
    return None


def _count_agents(grid: Grid, recipe: Recipe, wanted: int, on_devices: bool) -> int:
    """Wait for the SuperNodes, and return how many of `wanted` agents they can host.

    With `on_devices`, use the `num-partitions` of deployed nodes; otherwise `agents_per_node` per simulated node.
    """
    timeout = recipe.limits.wait_for_nodes
    per_node = recipe.agents_per_node
    if on_devices:
        return count_deployed_nodes(grid, wanted, timeout)
    return min(wanted, per_node * count_simulated_nodes(grid, -(-wanted // per_node), timeout))


def _suggest_nodes(recipe: Recipe) -> str:
    """Return the advice that names the `num-supernodes` that the recipe needs."""
    return f"pass --federation-config num-supernodes={-(-recipe.places // recipe.agents_per_node)}"


def _check_data_settings(data: str, name: str, overrides: list[str]) -> None:
    """Raise RecipeError if `data` comes with another recipe or without a model, or is a relative file path."""
    if name != "default":
        raise RecipeError(f"data: cannot be combined with recipe = {name!r}; set tasks.rows in the recipe")
    if not _find_override(overrides, "model.name"):
        raise RecipeError('data: also set model to a pretrained model, such as model="smollm2"')
    if hide_password(data) != data:
        raise RecipeError("data: Flower stores its run config, so remove the password and set PGPASSWORD")
    if not Path(data).is_absolute() and resolve_data_path(data, Path.cwd()) != data:
        raise RecipeError(f"data = {data!r}: must be an absolute path; Flower runs the app in another folder")


def _plan_from_data(data: str, agents: int, overrides: list[str], on_devices: bool) -> Recipe:
    """Infer a recipe from a data set as `symphony train` does, and run its preflight checks.

    With `on_devices`, the run is a deployment, so preflight does not check the rows and memory on this machine.
    """
    from symphony_fl.training.plan import TrainRequest, plan_training

    model = _find_override(overrides, "model.name") or ""
    request = TrainRequest([data], model, agents, overrides=overrides, on_devices=on_devices)
    recipe = plan_training(request, _report)
    run_preflight(recipe, _report, local=not on_devices, resuming=False)
    return recipe
