"""`train --from`: the model, adapter and prompts that a new run takes over from an earlier one."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, load_run_of_adapter
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.labels import fold_label
from symphony_fl.data.names import list_names
from symphony_fl.data.tables import DataError, stream_table
from symphony_fl.data.templates import escape, parse_template, split_template
from symphony_fl.launch.run_directory import read_run_name
from symphony_fl.storage.adapter_files import CONFIG, adapters_in
from symphony_fl.storage.folders import named_run
from symphony_fl.training.label_counts import can_be_label

if TYPE_CHECKING:
    from symphony_fl.training.inference import DataProfile


@dataclass(frozen=True)
class Start:
    """An adapter to continue from, with its base model, and its run's recipe if it has one."""

    folder: Path
    model: str
    revision: str
    recipe: Recipe | None
    is_on_devices: bool = False

    @property
    def adapter(self) -> dict[str, Any]:
        """The values of a recipe's `adapter` section that initialize a new run from this adapter."""
        if not self.is_on_devices or self.recipe is None:
            return {"start": str(self.folder)}
        shape = self.recipe.adapter.model_dump(include={"rank", "alpha", "targets"})
        return shape | {"start": f"run:{read_run_name(self.folder)}"}

    @property
    def rows(self) -> RowsOptions | None:
        """The `tasks.rows` options of the earlier run's dataset, or None unless it had exactly one."""
        return self.recipe.tasks.rows[0] if self.recipe and len(self.recipe.tasks.rows) == 1 else None


def read_start(named: str, *, on_devices: bool = False) -> Start:
    """Resolve `--from` (a run's directory or name, or a PEFT folder) to the adapter and its base model.

    With `on_devices`, a run whose adapter is only on its devices is accepted too. Raises RecipeError.
    """
    folder = named_run(named)
    recipe = load_run_of_adapter(folder)
    if not adapters_in(folder):
        if on_devices and recipe is not None:
            return Start(folder, recipe.model.name, recipe.model.revision, recipe, is_on_devices=True)
        if (folder / "config.json").is_file():
            raise LocalRecipeError(f"--from {named}: is a whole model; pass it as --model instead")
        problem = "has no adapter on this machine" if folder.is_dir() else "no such run or directory"
        raise LocalRecipeError(
            f"--from {named}: {problem}; name a run from `symphony runs`, or a PEFT folder"
        )
    if recipe is not None:
        return Start(folder, recipe.model.name, recipe.model.revision, recipe)
    if (folder / "base").is_dir():  # an export of a local model
        return Start(folder, str(folder / "base"), "", None)
    with suppress(OSError, ValueError, AttributeError, RecursionError):
        config = json.loads((folder / CONFIG).read_bytes())
        return Start(
            folder, str(config.get("base_model_name_or_path") or ""), str(config.get("revision") or ""), None
        )
    return Start(folder, "", "", None)


def inherit_labels(start: Start, profile: DataProfile) -> DataProfile:
    """Return `profile` with the earlier run's class labels added, if the new data continues that task.

    It does if it has a single new answer, or if its answers are labels and share a label or the column's name.
    """
    if start.rows is None or not start.rows.labels:
        return profile
    earlier = {fold_label(label): label for label in start.rows.labels}
    answers = {fold_label(answer): answer for example in profile.sample for answer in example.answers}
    new = answers.keys() - earlier.keys()
    if profile.labels:
        labels = {fold_label(label): label for label in profile.labels}
        continues = len(new) < len(answers) or profile.first.answer_column == start.rows.answer
    else:  # too few rows or labels to be recognized on their own
        labels = answers
        continues = bool(answers) and len(new) <= 1 and all(map(can_be_label, answers.values()))
    return replace(profile, labels=sorted((labels | earlier).values())) if continues else profile


def inherit_template(start: Start, options: dict[str, Any], profile: DataProfile) -> dict[str, Any]:
    """Return the `tasks.rows` options with the earlier run's template, fitted to the new labels and prompt column.

    They are unchanged if the metric differs, if a label was dropped, or if the template does not fit the new columns.
    """
    rows, examples, labels = start.rows, profile.first, options.get("labels", [])
    if rows is None or not rows.template or rows.documents or rows.is_database or examples.conversational:
        return options
    if rows.metric != options["metric"] or set(rows.labels) - set(labels) or (labels and not rows.labels):
        return options
    template = rows.template
    if set(labels) != set(rows.labels):
        template = template.replace(escape(", ".join(rows.labels)), escape(", ".join(labels)))
    fields = set(parse_template(template).fields)
    if fields == set(examples.columns.list_used()["prompt"]):
        return options | {"template": template, "prompt": ""}
    if len(fields) > 1 or examples.template:
        return options
    before, after = map(escape, split_template(template))
    return options | {"template": f"{before}{{{examples.prompt_column}}}{after}", "prompt": ""}


def describe_inheritance(
    start: Start, rows: RowsOptions, profile: DataProfile | None, *, on_devices: bool
) -> list[str]:
    """Return the plan's warnings about the parts of the earlier task that a run on `rows` drops or may forget."""
    lines = []
    if on_devices or start.recipe is None:
        lines.append(
            "note: forgetting is not checked here; run `symphony eval` on the earlier task afterwards"
        )
    if (earlier := start.rows) is None or profile is None:
        return lines
    answers = [*profile.counts.rows, *(answer for example in profile.sample for answer in example.answers)]
    present = set(map(fold_label, answers))
    if dropped := [label for label in earlier.labels if label not in rows.labels]:
        lines.append(
            f"warning: the earlier labels {list_names(dropped)} are dropped; tasks.rows.labels keeps them"
        )
    elif absent := [label for label in earlier.labels if fold_label(label) not in present]:
        lines.append(
            f"warning: no rows for {len(absent)} of the {len(rows.labels)} labels, which the model may forget: "
            f"{list_names(absent)}. Add their rows, or for a new task set tasks.rows.labels"
        )
    if earlier.template and split_template(earlier.template) != split_template(rows.template or "{text}"):
        lines.append("note: the prompt template differs from the earlier run's; --template sets it")
    return lines


def inherit_columns(start: Start, given: dict[str, Any]) -> dict[str, Any]:
    """Return the earlier run's `prompt`, `answer` or `template` options that the new data's columns allow.

    `given` holds the user's `tasks.rows` options; those already set are left out. Reads the new data's first row.
    """
    rows, columns = start.rows, list[str]()
    if (
        rows is None
        or rows.documents
        or rows.is_database
        or given.get("documents")
        or given.get("metric") == "sql"
    ):
        return {}
    with suppress(DataError):  # the plan reports it when it reads all rows
        source = given.get("source") or given["files"][0]
        parts = stream_table(source, [], split=given.get("split", "train"), config=given.get("config", ""))
        columns = list(next((row for part in parts for _, row in part.records if isinstance(row, dict)), {}))
    inherited = {"answer": rows.answer} if rows.answer in columns and not given.get("answer") else {}
    fields = set(parse_template(rows.template).fields) if rows.template else {rows.prompt}
    if given.get("prompt") or given.get("template") or not fields <= set(columns):
        return inherited
    return inherited | ({"prompt": fields.pop()} if len(fields) == 1 else {"template": rows.template})
