"""Conversion of Flower's run config to a recipe for the federation. An absent key or an empty value means unset."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial
from logging import INFO, WARNING
from pathlib import Path
from typing import Any

from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.flower_config import describe_unknown_keys, split_values
from strategies.node_count import count_deployed_nodes, count_simulated_nodes
from symphony_fl.build.checks import check_recipe, run_preflight
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_data_path, resolve_reward_path, resolve_tools_path
from symphony_fl.config.recipe import RecipeError, load_recipe, recipe_names
from symphony_fl.config.tracking import MAX_CHECKPOINTS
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
    "save-every-round": "tasks.evaluate_every",
}
_TEXT_KEYS = ("test", "prompt", "answer", "template", "metric", "env")
_PLAN_KEYS = ("data", "partition", "reward", "tools", *_TEXT_KEYS)
KEYS = ("recipe", "overrides", "run-dir", "progress-events", *RECIPE_OPTIONS, *_PLAN_KEYS)
_PATH_RESOLVERS = {
    "data": resolve_data_path,
    "test": resolve_data_path,
    "reward": resolve_reward_path,
    "env": resolve_reward_path,
    "tools": resolve_tools_path,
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
    for warning in describe_unknown_keys(config, KEYS):
        log(WARNING, "symphony: warning: run config: %s", warning)
    name = str(config.get("recipe", "")) or "default"
    inputs = {key: str(config[key]) for key in _PLAN_KEYS if config.get(key, "") != ""}
    overrides = _collect_overrides(config)
    if inputs:
        _check_inputs(inputs, name, overrides)
    files = split_values(inputs.get("data", ""))
    if len(files) > 1 and _find_override(overrides, "agents") is None:
        overrides.append(f"agents={len(files)}")
    # With `data`, only the size of the network is known before the model is loaded.
    sizing = [item for item in overrides if not inputs or item.startswith(("agents", "limits.", "strategy"))]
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
    if inputs:
        return _plan_from_data(inputs, agents, overrides, on_devices)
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
        overrides = shlex.split(str(config.get("overrides", "")))
    except ValueError as error:
        raise RecipeError(f"overrides = {config['overrides']!r}: {error}") from None
    for key, option in RECIPE_OPTIONS.items():
        if (value := config.get(key, "")) == "":
            continue
        if _find_override(overrides, option) is not None:
            raise RecipeError(f"{key} = {value!r}: overrides also sets {option}; remove one of the two")
        overrides.append(f"{option}={value}")
    if config.get("save-every-round"):
        overrides.insert(0, f"tracking.checkpoints={MAX_CHECKPOINTS}")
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


def _check_inputs(inputs: Mapping[str, str], name: str, overrides: list[str]) -> None:
    """Raise RecipeError if a plan's inputs come with another recipe, lack data or a model, or have a relative path."""
    if not inputs.keys() & {"data", "env", "tools"}:
        raise RecipeError(f"{min(inputs)}: also set data, env or tools")
    data = inputs.get("data", "")
    if name != "default":
        raise RecipeError(f"data: cannot be combined with recipe = {name!r}; set tasks.rows in the recipe")
    if not _find_override(overrides, "model.name"):
        raise RecipeError('data: also set model to a pretrained model, such as model="smollm2"')
    if hide_password(data) != data:
        raise RecipeError("data: Flower stores its run config, so remove the password and set PGPASSWORD")
    for key, resolve in _PATH_RESOLVERS.items():
        for entry in split_values(inputs.get(key, "")):
            if not Path(entry).is_absolute() and resolve(entry, Path.cwd()) != entry:
                raise RecipeError(
                    f"{key} = {entry!r}: must be an absolute path; Flower runs the app in another folder"
                )


def _plan_from_data(inputs: Mapping[str, str], agents: int, overrides: list[str], on_devices: bool) -> Recipe:
    """Infer a recipe from a data set as `symphony train` does, and run its preflight checks.

    With `on_devices`, the run is a deployment, so preflight does not check the rows and memory on this machine.
    """
    from symphony_fl.training.arguments import TrainRequest
    from symphony_fl.training.plan import plan_training

    model = _find_override(overrides, "model.name") or ""
    rows: dict[str, Any] = {key: inputs[key] for key in _TEXT_KEYS if key in inputs}
    rows["rewards"] = split_values(inputs.get("reward", ""))
    rows["tools"] = split_values(inputs.get("tools", ""))
    data = split_values(inputs.get("data", ""))
    request = TrainRequest(data, model, agents, inputs.get("partition"), rows, overrides, on_devices)
    recipe = plan_training(request, _report)
    run_preflight(recipe, _report, local=not on_devices, resuming=False)
    return recipe
