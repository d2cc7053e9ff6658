"""The recipe that `symphony train` runs: defaults for pretrained models, inferred settings, the user's overrides."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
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
)
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.layers import merged
from symphony_fl.config.option import ComponentOptions, Options
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, build_recipe, dump_yaml
from symphony_fl.launch.feasible import check_needs_no_devices
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.learning.model.hardware import expire_probe
from symphony_fl.learning.skills.base import CONTROL
from symphony_fl.storage.folders import closed_run_folder, quote_path, write_atomically
from symphony_fl.training.arguments import Arguments, list_keys, parse_request
from symphony_fl.training.arguments import TrainRequest as TrainRequest
from symphony_fl.training.arguments import parse_partition as parse_partition
from symphony_fl.training.cohorts import choose_cohort_defaults, describe_models
from symphony_fl.training.defaults import PATIENCE, choose_defaults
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
from symphony_fl.training.public_inputs import use_public_inputs

RECIPE_FILE = "recipe.yaml"
BATCH_FACTORS = (4, 2, 1)  # on an accelerator, where a decoding step takes as long for many rows as for few
MIN_VALIDATION_ROWS = 3  # fewer would select an adapter at random
TIMEOUT_MARGIN = 3  # of `limits.round_timeout` over the estimate of a round or an evaluation


def plan_training(request: TrainRequest, report: Report) -> Recipe:
    """Build a validated recipe from defaults, settings inferred from the data, and the user's overrides.

    Reads the data and the tokenizer, and passes the settings and one rendered example to `report`. Nothing is trained.
    A private run is planned on public inputs, which replace its protected rows.

    Raises
    ------
    RecipeError, ModelError
        The arguments, the data or the model cannot be used.
    """
    arguments = parse_request(request)
    asked = arguments.build_recipe()
    if not request.on_devices:
        check_needs_no_devices(asked)
    if not asked.privacy.epsilon:
        return _plan_run(arguments, {}, report)
    with use_public_inputs(arguments, report) as (public, location):
        return _plan_run(public, location, report)


def _plan_run(arguments: Arguments, location: Values, report: Report) -> Recipe:
    """Plan and report a run on the arguments' data. The row options `location` replace that data in the result."""
    request = arguments.request
    source = arguments.source
    plan, base, overrides = _read_inputs(arguments, report)
    defaults = choose_defaults(source, plan, base)

    def build(*layers: Values) -> Recipe:
        """Return the recipe of the defaults, further `layers` of them, and the user's overrides."""
        return build_recipe(reduce(partial(merged, Recipe), layers, defaults), overrides)

    if is_private := bool(plan.recipe.privacy.epsilon):
        defaults = choose_private_defaults(plan, defaults, build())
    if request.other_models or plan.recipe.tasks.rows[0].public:
        others = [_plan_alone(arguments, name, report) for name in request.other_models]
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
    planned = check_recipe(build(hardware, sizes))
    rows = defaults["tasks"]["rows"][0] | location
    recipe = build(hardware, sizes, {"tasks": {"rows": [rows]}})
    if location and not request.on_devices:
        check_recipe(recipe)
    remarks = describe_models(recipe) + describe_privacy(recipe, on_devices=request.on_devices)
    if not recipe.open_ended:
        remarks += length.list_remarks()
    remarks += [f"note: {note}" for note in notes]
    summary = describe_length(recipe, durations, is_sample=request.on_devices)
    for line in (*source.describe(plan, planned), *describe_plan(recipe, plan.model, summary, remarks)):
        report(line)
    if arguments.start is not None and (request.on_devices or arguments.start.recipe is None):
        report("note: forgetting is not checked here; run `symphony eval` on the earlier task afterwards")
    if not request.on_devices:
        return recipe
    _report_device_needs(planned, report)
    rows["source"] = ""
    if is_private:
        rows["test"] = ""
    return check_recipe(build(hardware, sizes, {"tasks": {"rows": [rows]}}), local=False)


def _report_device_needs(recipe: Recipe, report: Report) -> None:
    """Report the memory and the data that each device needs."""
    for cohort in recipe.list_cohorts():
        prefix = f"{cohort.model.name}: " if recipe.cohorts.models else ""
        report(prefix + describe_device_memory(cohort))
    rows = recipe.tasks.rows[0]
    flag = "--public" if rows.public and recipe.cohorts.share else "--data"
    needed = f"{flag} {rows.name}=PATH" if rows.source else f"--env {rows.name}=FILE.py:CLASS"
    report(f"the recipe's template and labels are sent to the devices; each needs {needed}")


def _plan_alone(arguments: Arguments, model: str, report: Report) -> Recipe:
    """Return the recipe that a further model would get in a run of its own."""
    report(f"loading {model} ...")
    first_only = ("cohorts.", "model.name=", "model.revision=")
    alone = replace(
        arguments,
        request=replace(arguments.request, model=model, other_models=()),
        options={key: value for key, value in arguments.options.items() if key != "public"},
        overrides=[item for item in arguments.overrides if not item.startswith(first_only)],
        start=None,
    )
    return _plan_run(alone, {}, lambda line: None)


def _read_inputs(arguments: Arguments, report: Report) -> tuple[PlanContext, Values, list[str]]:
    """Read the data and the tokenizer. Also return the first defaults, and the user's and the implied overrides."""
    base = arguments.build_base()
    asked = build_recipe(base, arguments.overrides)
    on_devices = arguments.request.on_devices
    profile = arguments.source.read(asked.tasks.rows[0], arguments.earlier, report)
    report(f"loading {asked.model.name} ...")
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch

    quantization = asked.model.quantization if "model.quantization" in arguments.keys else None
    # Device owners choose the revision that they allow, and their caches may hold different commits.
    implied = infer_model_overrides(asked.model.name, asked.model.revision, quantization, pin=not on_devices)
    overrides = [*arguments.overrides, *implied]
    if asked.agents == 1 and asked.gossips and not asked.autonomous:  # a single agent has no neighbours
        overrides.insert(0, "strategy=isolated")
    chosen = build_recipe(base, overrides)
    keys = arguments.keys | list_keys(overrides)
    model = load_text_model(chosen.model.name, chosen.model.revision)
    chat = chosen.tasks.prompt == "chat" if "tasks.prompt" in keys else bool(model.tokenizer.chat_template)
    given = chosen.tasks.rows[0].model_dump(include=set(base["tasks"]["rows"][0]))
    plan = PlanContext(chosen, keys, given, profile, arguments.earlier, model, chat, on_devices)
    return plan, base, overrides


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
