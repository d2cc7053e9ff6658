"""The recipe that `symphony train` runs: defaults for pretrained models, inferred settings, the user's overrides."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.sources import (
    PlanContext,
    Report,
    Values,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, build_recipe, dump_yaml
from symphony_fl.launch.feasible import check_needs_no_devices
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.storage.folders import closed_run_folder, quote_path, write_atomically
from symphony_fl.storage.outputs import check_run_files
from symphony_fl.training.adjustments.cores import choose_cores, choose_sparse_factors
from symphony_fl.training.adjustments.hardware import fit_hardware
from symphony_fl.training.adjustments.length import size_run
from symphony_fl.training.adjustments.noise import choose_noise, choose_private_batch
from symphony_fl.training.adjustments.validation import drop_small_validation
from symphony_fl.training.adjustments.weights import choose_weights
from symphony_fl.training.arguments import Arguments, TrainRequest, list_keys, parse_request
from symphony_fl.training.choices import Choice, list_choices
from symphony_fl.training.cohorts import choose_cohort_defaults, describe_models
from symphony_fl.training.defaults import adjust, choose_defaults
from symphony_fl.training.description import describe_plan
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import collect_facts
from symphony_fl.training.length import (
    describe_length,
)
from symphony_fl.training.precision import describe_device_memory
from symphony_fl.training.privacy import describe_privacy
from symphony_fl.training.public_inputs import use_public_inputs
from symphony_fl.training.scaling import describe_assumed_weights
from symphony_fl.training.speed import scale_to_processor

RECIPE_FILE = "recipe.yaml"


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


def _plan_run(arguments: Arguments, location: Values, report: Report, *, is_cohort: bool = False) -> Recipe:
    """Plan and report a run on the arguments' data. The row options `location` replace that data in the result."""
    request = arguments.request
    source = arguments.source
    plan, base, overrides = _read_inputs(arguments, report)
    facts = collect_facts(source, plan, request.epochs, request.minutes)
    facts = replace(
        facts, has_other_models=is_cohort or bool(request.other_models), member_rows=request.member_rows
    )
    draft = choose_defaults(facts, Draft(base, overrides))
    if request.other_models:
        others = [_plan_alone(arguments, name, report) for name in request.other_models]
        values = choose_cohort_defaults(draft.recipe, others, draft.values["tasks"]["rows"][0])
        draft = draft.apply(list_choices(values, "It suits all models."), "adjustment cohorts")
    hardware, notes = fit_hardware(facts, draft)
    draft = draft.apply(hardware, "adjustment hardware")
    draft = adjust(facts, draft, choose_cores, choose_sparse_factors, drop_small_validation, choose_weights)
    if is_private := bool(facts.asked.privacy.epsilon):
        draft = adjust(facts, draft, choose_private_batch)
    sizes, length, durations = size_run(facts, draft)
    draft = draft.apply(sizes, "adjustment length")
    if is_private:
        draft = adjust(facts, draft, choose_noise)
    planned = check_recipe(draft.recipe)
    recipe = _relocate(draft, location)
    if location and not request.on_devices:
        check_recipe(recipe)
    remarks = describe_models(recipe) + describe_privacy(recipe, on_devices=request.on_devices)
    if recipe.rounds and not recipe.open_ended:
        remarks += length.list_remarks()
    remarks += describe_assumed_weights(recipe)
    remarks += [f"note: {note}" for note in notes]
    summary = describe_length(recipe, scale_to_processor(recipe, durations), is_sample=request.on_devices)
    for line in (*source.describe(plan, planned), *describe_plan(recipe, plan.model, summary, remarks)):
        report(line)
    for line in draft.explain() if request.explain else ():
        report(line)
    if arguments.start is not None and (request.on_devices or arguments.start.recipe is None):
        report("note: forgetting is not checked here; run `symphony eval` on the earlier task afterwards")
    if not request.on_devices:
        return recipe
    _report_device_needs(planned, report)
    unbound = {"source": "", "test": ""} if is_private else {"source": ""}
    return check_recipe(_relocate(draft, location | unbound), local=False)


def _relocate(draft: Draft, location: Values) -> Recipe:
    """Return the draft's recipe with other options of its data."""
    rows = draft.values["tasks"]["rows"][0] | location
    return draft.apply([Choice("tasks.rows", [rows], "")]).recipe


def _report_device_needs(recipe: Recipe, report: Report) -> None:
    """Report the memory and the data that each device needs."""
    for cohort in recipe.list_cohorts():
        prefix = f"{cohort.model.name}: " if recipe.cohorts.models else ""
        report(prefix + describe_device_memory(cohort))
    rows = recipe.tasks.rows[0]
    flag = "--public" if rows.public and recipe.cohorts.share else "--data"
    needed = f"{flag} {rows.name}=PATH" if rows.source else f"--env {rows.name}=FILE.py:CLASS"
    if rows.tools and not (rows.source or rows.env):
        needed = f"--tools {rows.name}=PATH"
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
    return _plan_run(alone, {}, lambda line: None, is_cohort=True)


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
    """Raise RecipeError if `train` would overwrite a run or a recipe here, and FolderError for other files."""
    if (folder / "recipe.json").exists():
        raise LocalRecipeError(
            f"{folder}: already contains a run; continue it with: symphony resume {quote_path(folder)}"
        )
    if (folder / RECIPE_FILE).exists():
        raise LocalRecipeError(
            f"{folder / RECIPE_FILE}: already exists; run it with symphony run, or remove it"
        )
    check_run_files(folder)


def save_recipe(recipe: Recipe, folder: Path) -> Path:
    """Write all settings as an editable recipe, and return its path."""
    path = closed_run_folder(folder) / RECIPE_FILE
    write_atomically(path, f"# symphony run {RECIPE_FILE}\n{dump_yaml(recipe.to_saved_values())}".encode())
    return path
