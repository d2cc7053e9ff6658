"""The recipe that `symphony train` runs: defaults for pretrained models, inferred settings, the user's overrides."""

from __future__ import annotations

import math
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import build_row_skill, list_validation_tasks
from symphony_fl.build.placement import select_accelerators
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.learning import VotesOptions
from symphony_fl.config.option import ComponentOptions, Options
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import resolve_row_paths
from symphony_fl.config.recipe import LocalRecipeError, dump_yaml, load_recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.documents import has_prose_files, holds_documents
from symphony_fl.data.tables import DataError
from symphony_fl.launch.feasible import check_needs_no_devices
from symphony_fl.launch.ray_cluster import read_cluster_address
from symphony_fl.learning.model.checkpoint_options import infer_model_overrides
from symphony_fl.learning.model.hardware import expire_probe
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.databases.files import is_database
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.storage.folders import closed_run_folder, quote_path, write_atomically
from symphony_fl.training.continuation import (
    describe_inheritance,
    inherit_columns,
    inherit_labels,
    inherit_template,
    read_start,
)
from symphony_fl.training.defaults import (
    PATIENCE,
    adapt_defaults,
    build_defaults,
    choose_learner,
    match_outer_step,
)
from symphony_fl.training.description import describe_plan
from symphony_fl.training.length import choose_length, count_needed_rounds, describe_length, has_enough_rounds
from symphony_fl.training.precision import choose_precision, describe_device_memory

if TYPE_CHECKING:
    from symphony_fl.learning.model.text_model import TextModel
    from symphony_fl.training.inference import DataProfile

Report = Callable[[str], None]
RECIPE_FILE = "recipe.yaml"
MAX_EPIDEMIC_AGENTS = 8
QUERY_TOKENS = 96
BATCH_FACTORS = (4, 2, 1)  # on an accelerator, where a decoding step takes as long for many rows as for few
MIN_VALIDATION_ROWS = 3  # fewer would select an adapter at random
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


def plan_training(request: TrainRequest, report: Report) -> Recipe:
    """Build a validated recipe from defaults, settings inferred from the data, and the user's overrides.

    Reads the data and the tokenizer, and passes the settings and one rendered example to `report`. Nothing is trained.

    Raises
    ------
    RecipeError, ModelError
        The arguments, the data or the model cannot be used.
    """
    _check_length(request)
    start = read_start(request.start, on_devices=request.on_devices) if request.start else None
    model_name = request.model or (start.model if start else "")
    if not model_name:
        raise LocalRecipeError(
            "train: name a model with --model, such as HuggingFaceTB/SmolLM2-135M-Instruct"
        )
    explicit = _collect_row_options(request)
    overrides = [item for item in request.overrides if not item.startswith(_ROW_KEY)]
    values = build_defaults(model_name, request.agents, explicit)
    if start is not None:
        explicit |= inherit_columns(start, explicit)
        values["tasks"]["rows"] = [explicit]
        values["adapter"] = start.adapter
        if values["model"]["name"] == start.model:
            values["model"]["revision"] = start.revision
        if "adapter.start" in _list_keys(overrides):
            raise LocalRecipeError("--from and adapter.start both name an adapter; give one of them")
    overrides = _name_selfplay(overrides, explicit)
    draft = _load(values, overrides)
    if _needs_tree(draft, overrides):
        del values["topology"]
        values["exchange"] |= {
            "rule": {"name": "tree", "decay": 0.5},
            "selection": {"name": "cyclic", "density": 0.5},
        }
        draft = _load(values, overrides)
    match_outer_step(values, draft, _list_keys(overrides))
    draft = _load(values, overrides)
    if not request.on_devices:
        check_needs_no_devices(draft)
    if draft.autonomous:
        values["exchange"]["transport"] = "iroh"
    elif draft.agents == 1 and draft.gossips:  # a single agent has no neighbours
        overrides.insert(0, "strategy=isolated")
        draft = _load(values, overrides)
    rows = draft.tasks.rows[0]
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch
    from symphony_fl.training.inference import infer_document_options, infer_row_options

    profile = None if rows.documents or rows.is_database else _profile_rows(rows, report)
    if start is not None and profile is not None:
        profile = inherit_labels(start, profile)
    report(f"loading {draft.model.name} ...")
    quantization = draft.model.quantization if "model.quantization" in _list_keys(overrides) else None
    # Device owners choose the revision that they allow, and their caches may hold different commits.
    overrides += infer_model_overrides(
        draft.model.name, draft.model.revision, quantization, pin=not request.on_devices
    )
    draft = _load(values, overrides)
    model = load_text_model(draft.model.name, draft.model.revision)
    keys = _list_keys(overrides)
    chat = (
        draft.tasks.prompt == "chat" if "tasks.prompt" in keys else model.tokenizer.chat_template is not None
    )
    if profile and profile.first.conversational and not chat:
        raise LocalRecipeError("the rows are lists of messages, which need a model with a chat template")
    chosen = rows.model_dump(include=set(explicit))
    if rows.is_database:
        system, options = "", {"max_new_tokens": QUERY_TOKENS} | chosen
    elif profile is None:
        system, options = "", infer_document_options(chosen, chat=chat)
    else:
        options = infer_row_options(profile, chosen, model.tokenizer, chat=chat)
        if (
            start is not None
            and not request.rows.get("template")
            and "tasks.rows.template" not in _list_keys(request.overrides)
        ):
            options = inherit_template(start, options, profile)
        system = profile.system if chat else ""
    if start is not None and start.recipe is not None and chat:
        system = system or start.recipe.tasks.system
    if "learner.max_new_tokens" in keys:
        options["max_new_tokens"] = min(options["max_new_tokens"], draft.learner.max_new_tokens)
    elif rows.rewards and "max_new_tokens" not in explicit and model.context:  # leave room for the prompt
        options["max_new_tokens"] = min(options["max_new_tokens"], model.context // 4)
    values["tasks"] |= {"prompt": "chat" if chat else "few_shot", "system": system, "rows": [options]}
    has_reasoning = profile is not None and profile.has_reasoning and not rows.rewards
    if has_reasoning and chat:
        values["tasks"]["thinking"] = True
    uneven = request.on_devices or bool(rows.files) or rows.partition in ("dirichlet", "column")
    values["learner"] = choose_learner(draft, options, uneven, keys, has_reasoning)
    votes = profile is not None and bool(options.get("labels")) and profile.unanswered >= profile.answered
    adapt_defaults(values, draft, keys, on_devices=request.on_devices, votes=votes)
    notes = [] if request.on_devices else _fit_accelerator(request, values, overrides, model)
    recipe, length = _size_run(request, values, overrides, model)
    example = build_row_skill(recipe, recipe.tasks.rows[0]).get_task(0)
    for line in describe_plan(recipe, profile, model, example, [*length, *notes]):
        report(line)
    if start is not None:
        for line in describe_inheritance(start, recipe.tasks.rows[0], profile, on_devices=request.on_devices):
            report(line)
    if request.on_devices:
        report(describe_device_memory(recipe))
        report(
            f"the recipe's template and labels are sent to the devices; each needs --data {rows.name}=PATH"
        )
        options |= {"source": ""}
        recipe = check_recipe(_load(values, overrides), local=False)
    return recipe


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
    request: TrainRequest, values: dict[str, Any], overrides: Sequence[str], model: TextModel
) -> list[str]:
    """Set the precision and the batch size for this machine's accelerators in `values`, and return notes on them."""
    from symphony_fl.training.duration import estimate_durations

    expire_probe()
    draft, keys = _load(values, overrides), _list_keys(overrides)
    accelerators = [] if read_cluster_address() else select_accelerators(draft.model.device)
    if not accelerators:
        return []
    precision, notes = choose_precision(check_recipe(draft), accelerators, keys)
    values["model"] |= precision
    base = {key: values["learner"][key] for key in ("prompts", "supervised") if key in values["learner"]}
    if keys & {"learner.prompts", "learner.supervised"} or draft.tasks.rows[0].documents:
        return notes
    for factor in BATCH_FACTORS:
        values["learner"] |= {key: factor * size for key, size in base.items()}
        draft = _load(values, overrides)
        if has_enough_rounds(draft, estimate_durations(draft, model), request.minutes):
            break
    return notes


def _size_run(
    request: TrainRequest, values: dict[str, Any], overrides: Sequence[str], model: TextModel
) -> tuple[Recipe, list[str]]:
    """Set the rounds and the intervals in `values`, and return the checked recipe with lines about its length."""
    from symphony_fl.training.duration import estimate_durations

    draft, keys = check_recipe(_load(values, overrides)), _list_keys(overrides)
    is_chosen = request.on_devices or keys & {"tasks.validation", "tasks.validate_every", "tasks.patience"}
    if draft.tasks.validation and not is_chosen and len(list_validation_tasks(draft)) < MIN_VALIDATION_ROWS:
        values["tasks"] |= {"validation": 0, "patience": 0}
        draft = _load(values, overrides)
    durations = estimate_durations(draft, model, on_devices=request.on_devices)
    # A sample does not show the size of the devices' data, and documents do not gain from an epoch of cloze questions.
    is_fixed = "rounds" in keys or (
        not request.epochs and (request.on_devices or draft.tasks.rows[0].documents)
    )
    can_stop = draft.strategy.name in STOPPABLE_STRATEGIES
    if request.epochs and draft.tasks.rows[0].is_database:
        raise LocalRecipeError(
            "--epochs: a database's questions are generated without end; give --minutes or rounds=N"
        )
    if request.minutes and is_fixed and not (can_stop or draft.autonomous):
        raise LocalRecipeError(
            f"--minutes: strategy {draft.strategy.name!r} cannot stop early; give only rounds=N"
        )
    rounds = draft.rounds
    if "rounds" not in keys and not draft.tasks.rows[0].documents:
        rounds = max(rounds, count_needed_rounds(draft))
    length = choose_length(
        draft,
        durations,
        rounds=rounds if is_fixed else None,
        epochs=request.epochs,
        minutes=request.minutes or (draft.limits.minutes or math.inf if "limits.minutes" in keys else None),
    )
    values["rounds"] = values["tasks"]["evaluate_every"] = length.rounds
    if draft.selfplay.name == "votes":
        values["selfplay"] = {"name": "votes", "warmup": length.rounds // 3}
    if draft.tasks.validation:
        values["tasks"]["validate_every"] = length.validate_every
    if values["tasks"].get("patience") and getattr(draft.learner, "schedule", "") == "linear":
        # Scores oscillate while the rate is high, and settle as it decays.
        every = draft.tasks.validate_every if "tasks.validate_every" in keys else length.validate_every
        values["tasks"]["patience"] = max(PATIENCE, length.rounds // every // 2)
    if can_stop:
        values["limits"] = {"divergence": "stop"} | (
            {} if "limits.minutes" in keys else {"minutes": length.minutes}
        )
    elif request.minutes and draft.autonomous:
        values["strategy"] = {"name": draft.strategy.name, "seconds": 60.0 * request.minutes}
    recipe = check_recipe(_load(values, overrides))
    lines = [describe_length(recipe, durations, is_sample=request.on_devices)]
    remarks = [] if recipe.open_ended else [length.note, length.warning and f"warning: {length.warning}"]
    return recipe, [*lines, *filter(None, remarks)]


def _collect_row_options(request: TrainRequest) -> dict[str, Any]:
    """Return the `tasks.rows` options from the arguments and overrides, detecting databases and documents.

    Raises LocalRecipeError for missing data or conflicting arguments.
    """
    if not request.data:
        raise LocalRecipeError("train: name a data file, a folder or a hub dataset")
    several = len(request.data) > 1
    if request.on_devices and (several or request.partition or request.rows.get("test")):
        raise LocalRecipeError(
            "--network takes one sample file, and no --partition or --test: devices name their own"
        )
    for key in ("unlabelled", "questions", "writer") if request.on_devices else ():
        if request.rows.get(key) and (key, request.rows[key]) != ("writer", "self"):
            raise LocalRecipeError(f"--{key}: with --network, each device names its own: symphony up --{key}")
    options: dict[str, Any] = {"name": _name_skill(request.data[0])}
    options |= {"files": list(request.data)} if several else {"source": request.data[0]}
    options |= parse_partition(request.partition or ("none" if several or request.on_devices else "iid"))
    options |= {key: value for key, value in request.rows.items() if value}
    for item in request.overrides:
        key, _, value = item.partition("=")
        if key in ("tasks.rows", "tasks.skills"):
            raise LocalRecipeError(f"{key}: train defines it; change one option with {_ROW_KEY}OPTION=VALUE")
        if key.startswith(_ROW_KEY):
            options[key.removeprefix(_ROW_KEY)] = value
    resolve_row_paths({"tasks": {"rows": [options]}}, Path.cwd())
    if _detect_database(request.data, options.get("metric", "sql")) or options.get("metric") == "sql":
        return options | {"metric": "sql"}
    if "documents" not in options and _detect_documents(request.data, options.get("test", "")):
        options["documents"] = True
    if str(options.get("documents")).lower() != "true":  # an override is still text
        options.setdefault("layout", "auto")
    if options.get("prompt") and options.get("template") and not options.get("documents"):
        raise LocalRecipeError("give either a prompt column or a template, not both")
    return options


def _detect_database(sources: Sequence[str], metric: str) -> bool:
    """Return whether the sources are SQLite files. Raises LocalRecipeError for a mix, or for a metric except `sql`."""
    databases = list(filter(is_database, sources))
    if 0 < len(databases) < len(sources):
        other = next(source for source in sources if source not in databases)
        raise LocalRecipeError(
            f"{databases[0]} is a database, but {other} is not; give questions about a database with --questions"
        )
    if databases and metric != "sql":
        raise LocalRecipeError(
            f"--metric {metric}: queries on a database are judged by running them; remove it"
        )
    return bool(databases)


def _name_selfplay(overrides: list[str], rows: Mapping[str, Any]) -> list[str]:
    """Return the overrides, preceded by `selfplay=KIND` for this data if they imply self-play but name no kind.

    `selfplay.group=8` is such an override.
    """
    options = {
        key.removeprefix("selfplay.") for key in _list_keys(overrides) if key.partition(".")[0] == "selfplay"
    }
    if {"reward.use=proposer", "reward.use=both"} & set(overrides):
        options.add("weight")
    if not options or options & {"selfplay", "name"}:
        return overrides
    if rows.get("metric") == "sql":
        name = "queries"
    elif str(rows.get("documents")).lower() == "true":
        name = "grounded"
    else:
        name = "votes" if options <= VotesOptions.model_fields.keys() else "cells"
    return [f"selfplay={name}", *overrides]


def _detect_documents(sources: Sequence[str], test: str) -> bool:
    """Return whether the sources are documents rather than tables. Raises LocalRecipeError if only some are."""
    try:
        documents = [source for source in sources if holds_documents(source, test)]
    except DataError as error:
        raise LocalRecipeError(str(error)) from None
    if 0 < len(documents) < len(sources):
        other = next(source for source in sources if source not in documents)
        raise LocalRecipeError(
            f"{documents[0]} holds documents, but {other} is a table, empty or missing; fix it or add --documents"
        )
    return bool(documents)


def _profile_rows(rows: RowsOptions, report: Report) -> DataProfile:
    """Run `profile_data`, reporting any documents that it ignores, and raise its errors as LocalRecipeError."""
    from symphony_fl.training.inference import profile_data

    for source in rows.files or [rows.source]:
        with suppress(DataError):  # too many files to be documents
            if has_prose_files(source):
                report(
                    f"{Path(source).name}: read as a dataset; to train on its plain text instead, add --documents"
                )
    try:
        return profile_data(rows, report)
    except DataError as error:
        hint = ". For unlabelled text, add --documents" if "found no " in str(error) else ""
        raise LocalRecipeError(f"{error}{hint}") from None


def _name_skill(source: str) -> str:
    """Derive a skill name from a source's file name, with the prefix `data_` if it is taken or not an identifier."""
    name = re.sub(r"[^a-z0-9]+", "_", Path(source).name.partition(".")[0].lower()).strip("_")[:24]
    taken = name in ("mean", "own", "min", "local", "held_out", "clipped") or not isinstance(
        SKILLS.get(name), PromptAnswer | None
    )
    return name if name.isidentifier() and not taken else f"data_{name}".rstrip("_")


def _needs_tree(draft: Recipe, overrides: Sequence[str]) -> bool:
    """Return whether to use the `tree` exchange rule, in which relays sum the updates.

    That is so if the recipe asks for it, or beyond `MAX_EPIDEMIC_AGENTS` synchronous agents unless an override
    conflicts.
    """
    if draft.aggregates:
        return True
    keys = {item.partition("=")[0].partition(".")[0] for item in overrides}
    ruled_out = (
        keys & {"exchange", "topology", "ledger", "requests", "guests", "adversary"} or draft.adapter.ranks
    )
    return draft.agents > MAX_EPIDEMIC_AGENTS and draft.gossips and not draft.asynchronous and not ruled_out


def _load(values: Mapping[str, Any], overrides: Sequence[str]) -> Recipe:
    """Return the recipe of `values` with the overrides applied, parsed like a user's file. Raises RecipeError."""
    with tempfile.TemporaryDirectory(prefix="symphony-train-") as folder:
        path = Path(folder) / RECIPE_FILE
        path.write_text(dump_yaml(values), encoding="utf-8")
        try:
            return load_recipe(str(path), overrides)
        except LocalRecipeError as error:
            raise LocalRecipeError(str(error).removeprefix(f"recipe {str(path)!r}: ")) from None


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
