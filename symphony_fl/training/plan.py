"""The recipe that `symphony train` runs: defaults for pretrained models, inferred settings, the user's overrides."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial, reduce
from pathlib import Path
from typing import Any

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import list_validation_tasks
from symphony_fl.build.placement import select_accelerators
from symphony_fl.build.sources import (
    PlanContext,
    Report,
    Source,
    Values,
    get_source,
    list_sources,
)
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.layers import merged
from symphony_fl.config.learning import CellsOptions
from symphony_fl.config.option import ComponentOptions, Options
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_row_paths, take_password
from symphony_fl.config.recipe import LocalRecipeError, build_recipe, dump_yaml
from symphony_fl.data.tables import DataError
from symphony_fl.launch.feasible import check_needs_no_devices
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.learning.model.hardware import expire_probe
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.base import CONTROL
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.storage.folders import closed_run_folder, quote_path, write_atomically
from symphony_fl.training.cohorts import choose_cohort_defaults, describe_models
from symphony_fl.training.continuation import Start, read_start
from symphony_fl.training.defaults import PATIENCE, build_defaults, choose_defaults
from symphony_fl.training.description import describe_plan
from symphony_fl.training.duration import Durations, estimate_durations
from symphony_fl.training.length import (
    RunLength,
    choose_length,
    count_needed_rounds,
    describe_length,
    has_enough_rounds,
)
from symphony_fl.training.precision import choose_cpu_precision, choose_precision, describe_device_memory
from symphony_fl.training.privacy import choose_batch, choose_noise, choose_private_defaults, describe_privacy

RECIPE_FILE = "recipe.yaml"
BATCH_FACTORS = (4, 2, 1)  # on an accelerator, where a decoding step takes as long for many rows as for few
MIN_VALIDATION_ROWS = 3  # fewer would select an adapter at random
TIMEOUT_MARGIN = 3  # of `limits.round_timeout` over the estimate of a round or an evaluation
_ROW_KEY = "tasks.rows."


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


def plan_training(request: TrainRequest, report: Report) -> Recipe:
    """Build a validated recipe from defaults, settings inferred from the data, and the user's overrides.

    Reads the data and the tokenizer, and passes the settings and one rendered example to `report`. Nothing is trained.

    Raises
    ------
    RecipeError, ModelError
        The arguments, the data or the model cannot be used.
    """
    _check_length(request)
    request = replace(
        request, data=[take_password(one) if "://" in one else one for one in map(str, request.data)]
    )
    start = read_start(request.start, on_devices=request.on_devices) if request.start else None
    source, plan, base, overrides = _read_request(request, start, report)
    defaults = choose_defaults(source, plan, base)

    def build(*layers: Values) -> Recipe:
        """Return the recipe of the defaults, further `layers` of them, and the user's overrides."""
        return build_recipe(reduce(partial(merged, Recipe), layers, defaults), overrides)

    if is_private := bool(plan.recipe.privacy.epsilon):
        defaults = choose_private_defaults(plan, defaults, build())
    if request.other_models or plan.recipe.tasks.rows[0].public:
        others = [_plan_alone(request, name, report) for name in request.other_models]
        defaults = merged(
            Recipe, defaults, choose_cohort_defaults(build(), others, defaults["tasks"]["rows"][0])
        )
    hardware, notes = _fit_accelerator(request, source, plan, build)
    if is_private:
        batch = choose_batch(plan, partial(build, hardware), request.epochs, request.minutes)
        defaults = merged(Recipe, defaults, batch)
    sizes, length, durations = _size_run(request, source, plan, partial(build, hardware))
    if is_private:
        sizes |= choose_noise(build(hardware, sizes))
    recipe = check_recipe(build(hardware, sizes))
    remarks = [f"note: {length.note}"] * bool(length.note) + [f"warning: {length.warning}"] * bool(
        length.warning
    )
    remarks = ([] if recipe.open_ended else remarks) + [f"note: {note}" for note in notes]
    remarks = describe_models(recipe) + describe_privacy(recipe, on_devices=request.on_devices) + remarks
    summary = describe_length(recipe, durations, is_sample=request.on_devices)
    for line in (*source.describe(plan, recipe), *describe_plan(recipe, plan.model, summary, remarks)):
        report(line)
    if start is not None and (request.on_devices or start.recipe is None):
        report("note: forgetting is not checked here; run `symphony eval` on the earlier task afterwards")
    if not request.on_devices:
        return recipe
    rows = defaults["tasks"]["rows"][0] | {"source": ""}
    for cohort in recipe.list_cohorts():
        report(f"{cohort.model.name}: " * bool(recipe.cohorts.models) + describe_device_memory(cohort))
    flag = "--public" if rows.get("public") and recipe.cohorts.share else "--data"
    needed = f"{flag} {rows['name']}=PATH" if request.data else f"--env {rows['name']}=FILE.py:CLASS"
    report(f"the recipe's template and labels are sent to the devices; each needs {needed}")
    return check_recipe(build(hardware, sizes, {"tasks": {"rows": [rows]}}), local=False)


def _plan_alone(request: TrainRequest, model: str, report: Report) -> Recipe:
    """Return the recipe that a further model would get in a run of its own."""
    report(f"loading {model} ...")
    first_only = ("cohorts.", "model.name=", "model.revision=", f"{_ROW_KEY}public=")
    overrides = [item for item in request.overrides if not item.startswith(first_only)]
    rows = {**request.rows, "public": False}
    alone = replace(request, model=model, other_models=(), start="", overrides=overrides, rows=rows)
    return plan_training(alone, lambda line: None)


def _read_request(
    request: TrainRequest, start: Start | None, report: Report
) -> tuple[Source, PlanContext, Values, list[str]]:
    """Read the data and the tokenizer. Also return the first defaults, and the user's and the implied overrides."""
    if not (name := request.model or (start.model if start else "")):
        raise LocalRecipeError(
            "train: name a model with --model, such as HuggingFaceTB/SmolLM2-135M-Instruct"
        )
    options = _collect_row_options(request)
    source = _detect_source(request, options)
    earlier = start.rows if start and start.rows and get_source(start.rows) is source else None
    overrides = _name_selfplay([item for item in request.overrides if not item.startswith(_ROW_KEY)], source)
    keys = _list_keys(overrides) | {_ROW_KEY + key for key in options}
    options = source.prepare_options(options, earlier)
    base = build_defaults(name, request.agents, options, source.rounds)
    if request.other_models:
        base["cohorts"] = {"models": [{"name": other} for other in request.other_models]}
    if start is not None:
        if "adapter.start" in keys:
            raise LocalRecipeError("--from and adapter.start both name an adapter; give one of them")
        base["adapter"] = start.adapter
        base["model"]["revision"] = start.revision if base["model"]["name"] == start.model else ""
        base["tasks"] |= (
            start.recipe.tasks.model_dump(include={"system", "tool_format"}) if start.recipe else {}
        )
    asked = build_recipe(base, overrides)
    if not request.on_devices:
        check_needs_no_devices(asked)
    profile = source.read(asked.tasks.rows[0], earlier, report)
    report(f"loading {asked.model.name} ...")
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch

    quantization = asked.model.quantization if "model.quantization" in keys else None
    # Device owners choose the revision that they allow, and their caches may hold different commits.
    pin = not request.on_devices
    overrides += infer_model_overrides(asked.model.name, asked.model.revision, quantization, pin=pin)
    if asked.agents == 1 and asked.gossips and not asked.autonomous:  # a single agent has no neighbours
        overrides.insert(0, "strategy=isolated")
    chosen, keys = build_recipe(base, overrides), keys | _list_keys(overrides)
    model = load_text_model(chosen.model.name, chosen.model.revision)
    chat = chosen.tasks.prompt == "chat" if "tasks.prompt" in keys else bool(model.tokenizer.chat_template)
    given = chosen.tasks.rows[0].model_dump(include=set(options))
    plan = PlanContext(chosen, keys, given, profile, earlier, model, chat, request.on_devices)
    return source, plan, base, overrides


def check_new_folder(folder: Path) -> None:
    """Raise RecipeError if `train` would overwrite a run or a recipe in this folder."""
    if (folder / "recipe.json").exists():
        raise LocalRecipeError(
            f"{folder}: already contains a run; continue it with: symphony resume {quote_path(folder)}"
        )
    if (folder / RECIPE_FILE).exists():
        raise LocalRecipeError(
            f"{folder / RECIPE_FILE}: already exists; run it with symphony run, or remove it"
        )


def save_recipe(recipe: Recipe, folder: Path) -> Path:
    """Write the settings that differ from the defaults as an editable recipe, and return its path."""
    values = {"name": recipe.name} | _dump_changes(recipe)
    for key in ("version", *recipe.strategy.unread):
        values.pop(key, None)
    path = closed_run_folder(folder) / RECIPE_FILE
    write_atomically(path, f"# symphony run {RECIPE_FILE}\n{dump_yaml(values)}".encode())
    return path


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


def _list_keys(overrides: Sequence[str]) -> set[str]:
    """Return the keys of `key=value` overrides."""
    return {item.partition("=")[0] for item in overrides}


def _check_length(request: TrainRequest) -> None:
    """Raise LocalRecipeError if `--epochs` or `--minutes` is out of range or conflicts with another argument."""
    for name, value in (("epochs", request.epochs), ("minutes", request.minutes)):
        if value is not None and not 0 < value <= 1e6:
            raise LocalRecipeError(f"--{name} {value:g}: must be above 0 and at most 1,000,000")
    keys = _list_keys(request.overrides)
    if request.epochs and (other := keys & {"rounds", "strategy.open_ended"}):
        raise LocalRecipeError(f"--epochs and {min(other)} both set the length of the run; give one of them")
    if request.epochs and request.on_devices:
        raise LocalRecipeError("--epochs: the devices' row counts are private; give rounds=N or --minutes")
    if request.minutes and (other := keys & {"limits.minutes", "strategy.seconds"}):
        raise LocalRecipeError(f"--minutes and {min(other)} both limit the time; give one of them")


def _fit_accelerator(
    request: TrainRequest, source: Source, plan: PlanContext, build: Callable[..., Recipe]
) -> tuple[Values, list[str]]:
    """Return the precision and the batch size for this machine's hardware, and notes on them."""
    expire_probe()
    if request.on_devices or read_cluster_address():
        return {}, []
    if not (accelerators := select_accelerators(plan.recipe.model.device)):
        precision, notes = choose_cpu_precision(plan.recipe, plan.keys)
        return {"model": precision}, notes
    recipe = check_recipe(build())
    precision, notes = choose_precision(recipe, accelerators, plan.keys)
    values: Values = {"model": precision}
    sizes = recipe.learner.model_dump(include={"prompts", "supervised"})
    is_chosen = (
        plan.keys & {"learner.prompts", "learner.supervised"} or source.rounds or recipe.privacy.epsilon
    )
    for factor in () if is_chosen else BATCH_FACTORS:
        values["learner"] = {key: factor * size for key, size in sizes.items()}
        candidate = build(values)
        if has_enough_rounds(candidate, estimate_durations(candidate, plan.model), request.minutes):
            break
    return values, notes


def _size_run(
    request: TrainRequest, source: Source, plan: PlanContext, build: Callable[..., Recipe]
) -> tuple[Values, RunLength, Durations]:
    """Return the rounds, intervals and time limit as a recipe's values, with the estimates behind them."""
    recipe, keys, tasks = check_recipe(build()), plan.keys, {}
    is_chosen = request.on_devices or keys & {"tasks.validation", "tasks.validate_every", "tasks.patience"}
    if recipe.tasks.validation and not is_chosen and len(list_validation_tasks(recipe)) < MIN_VALIDATION_ROWS:
        tasks = {"validation": 0, "patience": 0}
        recipe = build({"tasks": tasks})
    durations = estimate_durations(recipe, plan.model, on_devices=request.on_devices)
    if is_control := not is_chosen and any(task.origin == CONTROL for task in list_validation_tasks(recipe)):
        tasks = {"patience": 0}  # only the start and the end are compared
        recipe = build({"tasks": tasks})
        durations = replace(durations, fixed=durations.fixed + 2 * durations.validation, validation=0.0)
    # A sample does not show the size of the devices' data, and a private run fills the time with its batch.
    has_rounds = source.rounds or recipe.privacy.epsilon
    is_fixed = "rounds" in keys or (not request.epochs and (request.on_devices or has_rounds))
    strategy, can_stop = recipe.strategy.name, recipe.strategy.name in STOPPABLE_STRATEGIES
    if request.epochs and source.is_generated:
        raise LocalRecipeError(
            "--epochs: the questions are generated without end; give --minutes or rounds=N"
        )
    if request.minutes and is_fixed and not (can_stop or recipe.autonomous):
        raise LocalRecipeError(f"--minutes: strategy {strategy!r} cannot stop early; give only rounds=N")
    needed = 0 if "rounds" in keys or has_rounds else count_needed_rounds(recipe)
    rounds = max(recipe.rounds, needed) if is_fixed else None
    minutes = request.minutes or (recipe.limits.minutes or math.inf if "limits.minutes" in keys else None)
    length = choose_length(recipe, durations, rounds=rounds, epochs=request.epochs, minutes=minutes)
    if recipe.tasks.validation:
        tasks["validate_every"] = length.rounds if is_control else length.validate_every
    if recipe.tasks.patience and getattr(recipe.learner, "schedule", "") == "linear":
        # Scores oscillate while the rate is high, and settle as it decays.
        every = recipe.tasks.validate_every if "tasks.validate_every" in keys else length.validate_every
        tasks["patience"] = max(PATIENCE, length.rounds // every // 2)
    values: Values = {"rounds": length.rounds, "tasks": tasks | {"evaluate_every": length.rounds}}
    if recipe.selfplay.name == "votes":
        values["selfplay"] = {"warmup": length.rounds // 3}
    if can_stop:
        values["limits"] = {"divergence": "stop", "minutes": length.minutes}
    elif request.minutes and recipe.autonomous:
        values["strategy"] = {"name": strategy, "seconds": 60.0 * request.minutes}
    longest = TIMEOUT_MARGIN * max(durations.round + durations.validation, durations.fixed)
    # Otherwise slow agents would count as missing.
    if longest > recipe.limits.round_timeout:
        values["limits"] = values.get("limits", {}) | {"round_timeout": float(math.ceil(longest))}
    return values, length, durations


def _collect_row_options(request: TrainRequest) -> dict[str, Any]:
    """Return the `tasks.rows` options from the arguments and overrides.

    Raises LocalRecipeError for missing data or conflicting arguments.
    """
    if not (named := [*request.data, request.rows.get("env", "").rpartition(":")[2]])[0]:
        raise LocalRecipeError(
            "train: name a data file, a folder, a hub dataset, or an --env that generates tasks"
        )
    several = len(request.data) > 1
    if request.on_devices and (several or request.partition or request.rows.get("test")):
        raise LocalRecipeError(
            "--network takes one sample file, and no --partition or --test: devices name their own"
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
        if key in ("tasks.rows", "tasks.skills"):
            raise LocalRecipeError(f"{key}: train defines it; change one option with {_ROW_KEY}OPTION=VALUE")
        if key.startswith(_ROW_KEY):
            options[key.removeprefix(_ROW_KEY)] = value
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
    """Return the overrides, preceded by `selfplay=NAME` if they only imply a proposer, as `selfplay.group=8` does."""
    options = {
        key.removeprefix("selfplay.") for key in _list_keys(overrides) if key.split(".")[0] == "selfplay"
    }
    if {"reward.use=proposer", "reward.use=both"} & set(overrides):
        options.add("weight")
    if not options or options & {"selfplay", "name"}:
        return overrides
    first = next(iter(source.proposers), CellsOptions).model_fields
    name = first["name"].default if source.selector or options <= first.keys() else "cells"
    return [f"selfplay={name}", *overrides]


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


def _dump_changes(value: Any) -> Any:
    """Return options as nested dicts of the fields that differ from their defaults, plus each component's name."""
    if isinstance(value, list):
        return list(map(_dump_changes, value))
    if not isinstance(value, Options):
        return value
    changes = {"name": value.name} if isinstance(value, ComponentOptions) else {}
    for name, option in type(value).model_fields.items():
        if getattr(value, name) != option.get_default(call_default_factory=True):
            changes[name] = _dump_changes(getattr(value, name))
    return changes
