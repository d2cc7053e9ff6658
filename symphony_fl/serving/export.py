"""Export of an agent's adapter with a model card: as PEFT files, with a local base model, or merged."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from symphony_fl import __version__
from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.build.components import install_sources
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.resources import plan_serving
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.config.resources import Resources
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.saved_adapter import CONFIG, WEIGHTS, read_base_name
from symphony_fl.metrics.history import History
from symphony_fl.metrics.validation import read_validation_curve
from symphony_fl.serving.card_code import build_card_code
from symphony_fl.serving.device_run import DeviceRun
from symphony_fl.serving.exported import list_load_arguments, omits_joins, write_settings
from symphony_fl.serving.finished_run import ADAPTER, FinishedRun, RunAgent, load_policy
from symphony_fl.serving.measured import HISTORY
from symphony_fl.serving.merge import save_merged
from symphony_fl.serving.modelfile import build_modelfile
from symphony_fl.serving.ollama_route import describe_route, write_modelfiles
from symphony_fl.serving.tools.export import (
    describe_tool_serving,
    list_tool_notes,
    list_trained_tools,
    write_definitions,
)
from symphony_fl.storage.base_record import BASE_RECORD
from symphony_fl.storage.bases import CORES
from symphony_fl.storage.best_adapter import LAST_ADAPTER, read_best_adapter, read_exported_round
from symphony_fl.storage.checkpoints import read_committed_adapter
from symphony_fl.storage.folders import home_folder
from symphony_fl.storage.versions import read_result

BASE = "base"  # subdirectory for a local base model
_ADAPTER_FILES = (CONFIG, WEIGHTS, BASE_RECORD)
_INDEX = "model.safetensors.index.json"
# What Transformers reads, and the licence. A model's folder may also hold its owner's data and secrets.
_MODEL_FILES = (
    *("config.json", "generation_config.json", "model.safetensors", _INDEX),
    *("tokenizer.json", "tokenizer_config.json", "special_tokens_map.json", "added_tokens.json"),
    *("vocab.json", "vocab.txt", "merges.txt", "tekken.json"),
    *("tokenizer.model", "spiece.model", "sentencepiece.model", "sentencepiece.bpe.model"),
    *("chat_template.jinja", "chat_template.json", "preprocessor_config.json", "processor_config.json"),
    *(name + suffix for name in ("LICENSE", "NOTICE") for suffix in ("", ".md", ".txt")),
)
_DATABASE_USAGE = """## Usage

The prompt holds the database's tables and the cells that the question names. Symphony-FL builds it and runs the query:

```py
import symphony_fl as sf

model = sf.load(".", database="my.sqlite")  # or a folder of tables, or a PostgreSQL URL
prediction = model("your question")
print(prediction.sql, prediction.rows)
```
"""
_DATABASE_PROMPTS = """
## Without Symphony-FL

Here the input must be a whole prompt, not a bare question. `model.skill.request("your question").prompt` shows one.
"""
_TOOL_USAGE = """## Usage

The model calls tools over several turns. Symphony-FL runs that loop with your code, which the export does not hold:

```py
import symphony_fl as sf

model = sf.load(".", {arguments})
prediction = model("your request")
print(prediction.answer, prediction.completion)  # the reply, and the whole episode
```
"""


@dataclass(frozen=True)
class ExportForm:
    """The form of an export: merged into the base model, and with a Modelfile for `skill`. `report` takes notes."""

    merge: bool = False
    ollama: bool = False
    skill: str = ""
    report: Callable[[str], None] = lambda line: None


ADAPTER_ONLY = ExportForm()


def export(
    run: FinishedRun, agent: RunAgent, folder: Path, *, last: bool = False, form: ExportForm = ADAPTER_ONLY
) -> Path:
    """Export an agent's adapter with a model card to the new directory `folder`, and return that.

    With `last`, the last adapter is exported even if an earlier one scored higher.

    Raises
    ------
    RecipeError
        The path already exists.
    """
    if isinstance(run, DeviceRun):
        title = "A device's adapter, trained alone after" if run.is_self_play else "A device's adapter from"
        origin = f"Made by Symphony-FL {__version__}, recipe `{run.recipe.digest}`."
    else:
        title = f"Agent {agent.number} of"
        origin = _describe_results(run, agent)
    source = agent.home / ADAPTER
    if last and (agent.home / LAST_ADAPTER).is_dir():
        source = agent.home / LAST_ADAPTER
        origin = f"The last adapter of recipe `{run.recipe.digest}`, which may not be the run's best."
    elif read_exported_round(agent.home) == 0:
        origin += "\n\nThis is the run's initial adapter, because training lowered the score."
    return _write_export(
        folder, partial(_copy_files, source, _ADAPTER_FILES), run.select_recipe(agent), title, origin, form
    )


def export_checkpoint(
    run: Path, agent: int, folder: Path, *, last: bool = False, form: ExportForm = ADAPTER_ONLY
) -> int:
    """Export an agent's adapter from an unfinished run to `folder`, and return the adapter's round.

    It is the best one so far; with `last`, or if no trained adapter was found to be worse, the last committed one.
    """
    home = home_folder(run, agent)
    recipe = restore_cohort(load_recipe(str(run / "recipe.json")), home)
    adapter, round = read_committed_adapter(home)
    validated_rounds = read_validation_curve(History(run / HISTORY))
    is_compared = any(validated_rounds) if validated_rounds else (home / LAST_ADAPTER).is_dir()
    if not last and is_compared and (best := read_best_adapter(home)) is not None:
        adapter = best.adapter
        round = best.round
    install_sources(recipe)
    policy = recipe_policy(recipe, agent, plan_serving(recipe, Resources(at_once=1)))
    policy.base.check_adapter(home / ADAPTER)
    if policy.kind == "cores":
        policy.load_bases(home)
    policy.initial(recipe.seed)  # draws the frozen factors
    policy.set(adapter)
    origin = f"Checkpoint after round {round} of {recipe.rounds}, recipe `{recipe.digest}`."
    _write_export(folder, policy.save, recipe, f"Agent {agent} of", origin, form)
    return round


@contextmanager
def hide_base_path(folder: Path) -> Iterator[None]:
    """Name an export's local base model by its relative path within the block, for an upload."""
    is_local = (folder / BASE).is_dir()
    if is_local:
        _set_base(folder, BASE)
    try:
        yield
    finally:
        if is_local:
            _set_base(folder, str(folder / BASE))


def _write_export(
    folder: Path, save: Callable[[Path], object], recipe: Recipe, title: str, origin: str, form: ExportForm
) -> Path:
    """Create `folder` atomically, with the adapter that `save` writes, a model card and the extras of `form`.

    The files of a local base model are copied in. `title` and `origin` are texts of the card. Raises RecipeError if
    `folder` exists.
    """
    if folder.exists():
        raise RecipeError(f"--to {folder}: already exists; choose a new directory")
    tools = list_trained_tools(recipe, form.report) if form.merge else []
    modelfile = build_modelfile(recipe, form.skill, form.report, tools) if form.ollama else ""
    staging = folder.with_name(f".{folder.name}.new")
    shutil.rmtree(staging, ignore_errors=True)  # of an export that was killed
    try:
        adapter = staging / ADAPTER if form.merge else staging
        save(adapter)
        (adapter / CORES).unlink(missing_ok=True)  # useless without the bases
        base = read_base_name(adapter)
        if form.merge:
            save_merged(recipe, adapter, staging, form.report)
            shutil.rmtree(adapter)
        elif Path(base).is_dir():
            load_policy(recipe, adapter, plan_serving(recipe, Resources(at_once=1)))  # checks the base model
            _copy_files(Path(base), _list_model_files(Path(base)), staging / BASE)
            _set_base(staging, str(folder.absolute() / BASE))  # PEFT resolves it from the working directory
        card = _build_card(recipe, title, origin, BASE if Path(base).is_dir() else base, merged=form.merge)
        if form.merge:
            card += describe_tool_serving(recipe, tools)
        if tools:
            write_definitions(tools, staging)
        write_settings(recipe, staging)
        (staging / "README.md").write_text(card, encoding="utf-8")
        if modelfile:
            write_modelfiles(staging, modelfile)
        staging.rename(folder)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
    for line in describe_route(folder) if modelfile else ():
        form.report(line)
    for line in list_tool_notes(recipe, folder) if form.merge and not modelfile else ():
        form.report(line)
    return folder


def _list_model_files(model: Path) -> set[str]:
    """Return the relative paths that may belong to the model in a folder, including the shards of its weights."""
    shards = json.loads((model / _INDEX).read_bytes())["weight_map"] if (model / _INDEX).is_file() else {}
    templates = [*model.glob("additional_chat_templates/*.jinja")]
    weights = [
        file for file in model.rglob("*.safetensors") if str(file.relative_to(model)) in shards.values()
    ]
    return {*_MODEL_FILES, *(str(file.relative_to(model)) for file in templates + weights)}


def _copy_files(source: Path, names: Iterable[str], folder: Path) -> None:
    """Copy those of the named files that exist in `source` to `folder`."""
    for name in names:
        if (source / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source / name, folder / name)


def _set_base(folder: Path, base: str) -> None:
    """Rewrite the base model's name or path in a PEFT folder's adapter configuration."""
    config = json.loads((folder / CONFIG).read_text(encoding="utf-8")) | {"base_model_name_or_path": base}
    (folder / CONFIG).write_text(json.dumps(config, indent=2, sort_keys=True), encoding="utf-8")


def _build_card(recipe: Recipe, title: str, origin: str, base: str, *, merged: bool) -> str:
    """Build a hub model card with the adapter's origin, scores and loading code.

    `merged` describes a full model with the adapter merged into its weights, instead of a PEFT adapter.
    """
    model = recipe.model.name
    description = recipe.description.replace(model, Path(model).name) if base == BASE else recipe.description
    header = "" if base == BASE else f"base_model: {base}\n"
    return f"""---
library_name: {"transformers" if merged else "peft"}
{header}tags: [symphony-fl, lora, federated-learning, reinforcement-learning]
---

# {title} a run of `{recipe.name}`

{description}

{origin}
{_describe_guarantee(recipe)}
{_describe_usage(recipe, base, merged=merged)}"""


def _describe_guarantee(recipe: Recipe) -> str:
    """Return a model card's section on differential privacy; empty without it."""
    if not (options := recipe.privacy).epsilon:
        return ""
    uncovered = (
        "the evaluated rows" if options.plan_epsilon else "the evaluated rows, the labels and the prompt"
    )
    if recipe.adapter.start:
        uncovered += ", or the data behind the initial adapter"
    return (
        f"\n## Privacy\n\nEach agent trained with DP-SGD, spending at most ε = {options.epsilon:g} at δ = "
        f"{options.delta:g} per `{options.unit or 'row'}`. This does not cover {uncovered}.\n"
    )


def _describe_usage(recipe: Recipe, base: str, *, merged: bool) -> str:
    """Return the sections of a model card that show how to load and ask the model."""
    if "env" in (arguments := list_load_arguments(recipe)):
        rows = recipe.tasks.rows[0]
        code = {"env": Path(rows.env).name, "tools": [Path(entry).name for entry in rows.tools]}
        return _TOOL_USAGE.format(
            arguments=", ".join(f"{key}={value!r}" for key, value in code.items() if value)
        )
    if omits_joins(recipe):
        return f"{_DATABASE_USAGE}\nThe model leaves out joins, so its queries run only through `sf.load`.\n"
    code_text = build_card_code(recipe, base, "" if base == BASE else recipe.model.revision, merged=merged)
    templates = "".join(
        f"\nThe template of `{rows.name}` is `{rows.template!r}`: fill in the text from its first field to its last.\n"
        for rows in recipe.tasks.rows
        if rows.template and len(parse_template(rows.template).fields) > 1
    )
    heading = _DATABASE_USAGE + _DATABASE_PROMPTS if "database" in arguments else "## Usage\n"
    return f"""{heading}
Set `folder` to this directory, run the code and call `answer("your input")`. It uses the run's prompts.
{templates}
```python
{code_text}
```
"""


def _describe_results(run: FinishedRun, agent: RunAgent) -> str:
    """Return Markdown tables of the run's size and traffic and the agent's held-out scores, for the model card."""
    recipe = run.recipe
    result = read_result(run.folder)
    rounds = result.get("rounds", recipe.rounds)  # fewer after an early stop
    rows = "\n".join(f"| {skill} | {100 * score:.0f} % |" for skill, score in agent.skills.items())
    rows = rows or f"| {recipe.tasks.skills[0]} | not measured |"
    return f"""| agents | rounds | bytes sent per agent | seed | recipe's digest |
|---|---|---|---|---|
| {recipe.agents} | {rounds} | {result["bytes_sent_per_agent"]:,.0f} | {recipe.seed} | `{recipe.digest}` |

Made by Symphony-FL {__version__}, signed as `{agent.did}`.

| skill | {"held-out tasks solved" if recipe.has_answers else "held-out reward, scaled"} |
|---|---|
{rows}"""
