"""The arguments of `train`, checked and sorted into row options and overrides."""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from symphony_fl.build.sources import (
    Source,
    Values,
    get_source,
    list_sources,
)
from symphony_fl.config.learning import CellsOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_row_paths, take_password
from symphony_fl.config.recipe import LocalRecipeError, build_recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.tables import DataError
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.training.continuation import Start, read_start
from symphony_fl.training.defaults import build_defaults

ROW_KEY = "tasks.rows."
_NETWORK_SECTIONS = {"strategy", "exchange", "topology", "reward", "adversary", "ledger", "cohorts"}


@dataclass(frozen=True)
class TrainRequest:
    """The arguments of `train`.

    Attributes
    ----------
    data : one source, or one file per agent.
    rows : options of `tasks.rows` that the user set; empty values are unset.
    on_devices : `data` is only a sample to infer settings from; each device names its own data.
    epochs, minutes : passes over the rows, and a limit on the time; by default one pass within a cap.
    start : a run or PEFT folder to continue from, whose base model is the default of `model`.
    other_models : further base models, which agents take in turn with `model`.
    member_rows : the number of rows on each device, if the members have shared it.
    explain : also report the origin of each planned value.
    """

    data: Sequence[str]
    model: str
    agents: int | None = None
    partition: str | None = None
    rows: Mapping[str, Any] = field(default_factory=dict)
    overrides: Sequence[str] = ()
    on_devices: bool = False
    epochs: float | None = None
    minutes: float | None = None
    start: str = ""
    other_models: Sequence[str] = ()
    explain: bool = False
    member_rows: tuple[int, ...] = ()

    @property
    def digest(self) -> str:
        """Fingerprint of the arguments with absolute paths of the data, as 16 hex digits. Raises RecipeError."""
        values = asdict(replace(self, data=(), rows=_collect_row_options(self), explain=False))
        stated = {
            key: value for key, value in values.items() if value
        }  # so that a new field changes no digest
        return hashlib.sha256(json.dumps(stated, sort_keys=True).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Arguments:
    """A parsed `TrainRequest`.

    Attributes
    ----------
    options : the user's options of `tasks.rows`, with the data's paths.
    overrides : the other changes to the recipe.
    """

    request: TrainRequest
    source: Source
    options: Values
    overrides: list[str]
    start: Start | None

    @property
    def earlier(self) -> RowsOptions | None:
        """The data of the `--from` run, if it is of the same kind."""
        rows = self.start.rows if self.start else None
        return rows if rows and get_source(rows) is self.source else None

    @property
    def keys(self) -> set[str]:
        """The names of the options that the user set."""
        return list_keys(self.overrides) | {ROW_KEY + key for key in self.options}

    def build_base(self) -> Values:
        """Return the recipe's values before the data is read."""
        request = self.request
        options = self.source.prepare_options(self.options, self.earlier)
        agents = 1 if request.agents is None and "rounds=0" in self.overrides else request.agents
        if agents is None and self._implies_several():
            agents = len(options.get("files", ())) or Source.agents
        base = build_defaults(request.model, agents, options, self.source)
        if request.other_models:
            base["cohorts"] = {"models": [{"name": other} for other in request.other_models]}
        if (start := self.start) is not None:
            base["adapter"] = start.adapter
            base["model"]["revision"] = start.revision if base["model"]["name"] == start.model else ""
            if start.recipe:
                base["tasks"] |= start.recipe.tasks.model_dump(include={"system", "tool_format"})
        return base

    def _implies_several(self) -> bool:
        """Return whether an argument makes sense only with several agents."""
        request = self.request
        sections = {key.partition(".")[0] for key in list_keys(self.overrides)}
        return bool(
            request.on_devices or request.partition or request.other_models or sections & _NETWORK_SECTIONS
        )

    def build_recipe(self) -> Recipe:
        """Return the user's choices as a recipe, without the defaults that depend on the data."""
        return build_recipe(self.build_base(), self.overrides)


def parse_request(request: TrainRequest) -> Arguments:
    """Check a request, load its plug-ins and detect its kind of source. Raises RecipeError."""
    _check_length(request)
    data = [take_password(one) if "://" in one else one for one in map(str, request.data)]
    start = read_start(request.start, on_devices=request.on_devices) if request.start else None
    model = request.model or (start.model if start else "")
    if not model:
        raise LocalRecipeError(
            "train: name a model with --model, such as HuggingFaceTB/SmolLM2-135M-Instruct"
        )
    request = replace(request, data=data, model=model)
    options = _collect_row_options(request)
    source = _detect_source(request, options)
    overrides = _name_selfplay([item for item in request.overrides if not item.startswith(ROW_KEY)], source)
    if "exchange.rule.fan_in" in list_keys(overrides):  # only this rule has it
        overrides.insert(0, "exchange.rule.name=tree")
    if start is not None and "adapter.start" in list_keys(overrides):
        raise LocalRecipeError("--from and adapter.start both name an adapter; give one of them")
    return Arguments(request, source, options, overrides, start)


def asks_for_privacy(overrides: Sequence[str]) -> bool:
    """Return whether the overrides set a privacy budget. Raises RecipeError."""
    own = [item for item in overrides if item.startswith(("privacy.", "privacy="))]
    return bool(build_recipe({"name": "train"}, own).privacy.epsilon)


def parse_partition(text: str) -> dict[str, str]:
    """Return the row options of `iid`, `none`, `dirichlet[:ALPHA[:COLUMN]]` or `column:NAME`."""
    method, _, rest = text.partition(":")
    if method == "dirichlet":
        alpha, _, column = rest.partition(":")
        return {"partition": method, "partition_by": column} | ({"concentration": alpha} if alpha else {})
    if text in ("iid", "none") or (method == "column" and rest):
        return {"partition": method, "partition_by": rest}
    raise LocalRecipeError(
        f"partition {text!r}: must be iid, none, dirichlet[:ALPHA[:COLUMN]] or column:NAME"
    )


def list_keys(overrides: Sequence[str]) -> set[str]:
    """Return the keys of `key=value` overrides."""
    return {item.partition("=")[0] for item in overrides}


def _check_length(request: TrainRequest) -> None:
    """Raise LocalRecipeError if `--epochs` or `--minutes` is out of range or conflicts with another argument."""
    for name, value in (("epochs", request.epochs), ("minutes", request.minutes)):
        if value is not None and not 0 < value <= 1e6:
            raise LocalRecipeError(f"--{name} {value:g}: must be above 0 and at most 1,000,000")
    keys = list_keys(request.overrides)
    if request.epochs and (other := keys & {"rounds", "strategy.open_ended"}):
        raise LocalRecipeError(f"--epochs and {min(other)} both set the length of the run; give one of them")
    if request.epochs and request.on_devices:
        raise LocalRecipeError("--epochs: the devices' row counts are private; give rounds=N or --minutes")
    if request.minutes and (other := keys & {"limits.minutes", "strategy.seconds"}):
        raise LocalRecipeError(f"--minutes and {min(other)} both limit the time; give one of them")


def _collect_row_options(request: TrainRequest) -> dict[str, Any]:
    """Return the `tasks.rows` options from the arguments and overrides.

    Raises LocalRecipeError for missing data or conflicting arguments.
    """
    tools = [entry.rpartition(":")[0] or entry for entry in request.rows.get("tools") or ()]
    if not (
        named := list(filter(None, [*request.data, request.rows.get("env", "").rpartition(":")[2], *tools]))
    ):
        raise LocalRecipeError(
            "train: name a data file, a folder, a hub dataset, --tools, or an --env that generates tasks"
        )
    several = len(request.data) > 1
    has_idle_test = request.rows.get("test") and not asks_for_privacy(request.overrides)
    if request.on_devices and (several or request.partition or has_idle_test):
        raise LocalRecipeError(
            "a run on devices takes one sample file, and no --partition or --test: devices name their own"
        )
    for key in ("unlabelled", "questions", "writer") if request.on_devices else ():
        if request.rows.get(key) and (key, request.rows[key]) != ("writer", "self"):
            raise LocalRecipeError(f"--{key}: with --network, each device names its own: symphony up --{key}")
    options: dict[str, Any] = {"name": _name_skill(named[0])}
    options |= {"files": list(request.data)} if several else {"source": "".join(request.data)}
    options |= parse_partition(request.partition or ("none" if several or request.on_devices else "iid"))
    options |= {key: value for key, value in request.rows.items() if value}
    for item in request.overrides:
        key, _, value = item.partition("=")
        if key == "tasks.rows" or (key == "tasks.skills" and value.strip("[]'\" ") != options["name"]):
            raise LocalRecipeError(f"{key}: train defines it; change one option with {ROW_KEY}OPTION=VALUE")
        if key.startswith(ROW_KEY):
            options[key.removeprefix(ROW_KEY)] = [] if value == "[]" else value
    resolve_row_paths({"tasks": {"rows": [options]}}, Path.cwd())
    return options


def _detect_source(request: TrainRequest, options: Values) -> Source:
    """Load the plug-ins, and return the first kind that recognizes the data or that the user's `options` select."""
    build_recipe(
        {"name": options["name"]}, [item for item in request.overrides if item.startswith("plugins=")]
    )
    texts = {key: str(value).lower() for key, value in options.items()}  # an override is still text
    try:
        return next(
            source
            for source in list_sources()
            if source.detect(request.data, options)
            or all(texts.get(key) == str(value).lower() for key, value in source.selector.items())
        )
    except DataError as error:
        raise LocalRecipeError(str(error)) from None


def _name_selfplay(overrides: list[str], source: Source) -> list[str]:
    """Return the overrides, preceded by `selfplay.name` if they only imply a proposer, as `selfplay.group=8` does."""
    options = {
        key.removeprefix("selfplay.") for key in list_keys(overrides) if key.split(".")[0] == "selfplay"
    }
    if {"reward.use=proposer", "reward.use=both"} & set(overrides):
        options.add("weight")
    if not options or options & {"selfplay", "name"}:
        return overrides
    first = next(iter(source.proposers), CellsOptions).model_fields
    name = first["name"].default if source.selector or options <= first.keys() else "cells"
    return [f"selfplay.name={name}", *overrides]


def _name_skill(source: str) -> str:
    """Derive a skill name from a source's file name, with the prefix `data_` if it is taken or not an identifier."""
    name = re.sub(
        r"[^a-z0-9]+",
        "_",
        Path(source.partition("?")[0] if "://" in source else source).name.partition(".")[0].lower(),
    ).strip("_")[:24]
    taken = name in ("mean", "own", "min", "local", "held_out", "clipped") or not isinstance(
        SKILLS.get(name), PromptAnswer | None
    )
    return name if name.isidentifier() and not taken else f"data_{name}".rstrip("_")
