"""The alternatives to a planned run, on the same rows: FedAvg, each agent alone, and one pooled learner."""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from pathlib import Path

from symphony_fl.build.components import agent_rank
from symphony_fl.build.sources import Values, get_source
from symphony_fl.build.weights import count_targets
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import build_recipe
from symphony_fl.data.names import normalize_name
from symphony_fl.data.tables import read_table
from symphony_fl.storage.folders import write_atomically
from symphony_fl.training.adjustments.targets import FULL_RATE_ROWS

FILE_COLUMN = "symphony_file"
_LOCAL_SECTIONS = set(
    "plugins agents rounds seed model adapter learner tasks memory curriculum selfplay feedback privacy tracking "
    "limits".split()
)


def derive_fedavg(recipe: Recipe) -> Recipe:
    """Return the recipe with FedAvg in place of its exchange."""
    return build_recipe(_dump_local(recipe) | {"name": "fedavg", "strategy": "fedavg"}, ())


def derive_alone(recipe: Recipe) -> Recipe:
    """Return the recipe without an exchange."""
    return build_recipe(_dump_isolated(recipe), ())


def derive_pooled(recipe: Recipe) -> Recipe:
    """Return the recipe of one learner with the rows and the steps of all agents. It needs a single source."""
    values: Values = _dump_single(recipe) | {"name": "pooled"}
    values["learner"]["steps"] *= recipe.agents
    values["limits"]["round_timeout"] *= recipe.agents
    for rows in values["tasks"]["rows"]:
        for key in ("partition", "partition_by", "concentration"):
            del rows[key]
    return build_recipe(values, ())


def derive_member(local: Recipe, agent: int, overrides: Sequence[str]) -> Recipe:
    """Return the recipe of one device alone, with the batch and the rank that it had in the run."""
    values = _dump_single(local)
    values["adapter"]["rank"] = agent_rank(local, agent)
    if targets := count_targets(local, agent):
        values["learner"]["supervised"] = targets
    return build_recipe(values, overrides)


def pool_files(recipe: Recipe, file: Path) -> Recipe:
    """Copy the agents' tables into one JSONL file, and return the recipe in which each has its own rows of that.

    A recipe with one source, with a named sheet, or with files of another kind, is returned as it is.
    """
    options = recipe.tasks.rows[0]
    if not options.files or options.config or get_source(options).selector:
        return recipe
    spellings: dict[str, str] = {}
    lines = []
    for agent, path in enumerate(options.files):
        for row in read_table(path, split=options.split, config=options.config):
            cells = {spellings.setdefault(normalize_name(name), name): value for name, value in row.items()}
            lines.append(json.dumps(cells | {FILE_COLUMN: f"{agent:06d}"}))
    write_atomically(file, "\n".join(lines).encode())
    location = {"source": str(file), "files": [], "split": "train"}
    pooled = options.model_copy(update=location | {"partition": "column", "partition_by": FILE_COLUMN})
    return recipe.model_copy(update={"tasks": recipe.tasks.model_copy(update={"rows": [pooled]})})


def _dump_local(recipe: Recipe) -> Values:
    """Return the settings that need no peers."""
    values = recipe.model_dump(include=_LOCAL_SECTIONS)
    values["learner"].pop("one_component", None)  # it serves a sparse exchange
    if "share" in values["selfplay"]:
        values["selfplay"]["share"] = 0
    return values


def _dump_isolated(recipe: Recipe) -> Values:
    """Return the settings of agents alone. Whitened steps get the rate that `train` plans for their fewer rows."""
    values: Values = _dump_local(recipe) | {"name": "alone", "strategy": "isolated"}
    learner = values["learner"]
    if learner.get("optimizer") == "whitened" and recipe.strategy.name != "isolated":
        rows = learner["supervised"] or learner["prompts"]
        share = min(rows, FULL_RATE_ROWS) / min(recipe.agents * rows, FULL_RATE_ROWS)
        learner["learning_rate"] *= math.sqrt(share)
    return values


def _dump_single(recipe: Recipe) -> Values:
    """Return the settings of one agent."""
    values: Values = _dump_isolated(recipe) | {"agents": 1}
    values["learner"].pop("weights", None)
    values["adapter"]["ranks"] = []
    return values
