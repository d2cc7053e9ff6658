"""The columns, labels and template that `train --from` takes from the `tasks.rows` of the earlier run."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.labels import fold_label
from symphony_fl.data.names import list_names
from symphony_fl.data.tables import DataError, stream_table
from symphony_fl.data.templates import escape, parse_template, split_template
from symphony_fl.sources.rows.label_counts import can_be_label

if TYPE_CHECKING:
    from symphony_fl.sources.rows.inference import DataProfile


def inherit_columns(rows: RowsOptions, given: dict[str, Any]) -> dict[str, Any]:
    """Return the earlier run's `prompt`, `answer` or `template` options that the new data's columns allow.

    `given` holds the user's `tasks.rows` options; those already set are left out. Reads the new data's first row.
    """
    columns: list[str] = []
    with suppress(DataError):  # the plan reports it when it reads all rows
        source = given.get("source") or given["files"][0]
        parts = stream_table(source, [], split=given.get("split", "train"), config=given.get("config", ""))
        columns = list(next((row for part in parts for _, row in part.records if isinstance(row, dict)), {}))
    inherited = {"answer": rows.answer} if rows.answer in columns and not given.get("answer") else {}
    fields = set(parse_template(rows.template).fields) if rows.template else {rows.prompt}
    if given.get("prompt") or given.get("template") or not fields <= set(columns):
        return inherited
    return inherited | ({"prompt": fields.pop()} if len(fields) == 1 else {"template": rows.template})


def inherit_labels(rows: RowsOptions, profile: DataProfile) -> DataProfile:
    """Return `profile` with the earlier run's class labels added, if the new data continues that task.

    It does if it has a single new answer, or if its answers are labels and share a label or the column's name.
    """
    earlier = {fold_label(label): label for label in rows.labels}
    answers = {fold_label(answer): answer for example in profile.sample for answer in example.answers}
    new = answers.keys() - earlier.keys()
    if profile.labels:
        labels = {fold_label(label): label for label in profile.labels}
        continues = len(new) < len(answers) or profile.first.answer_column == rows.answer
    else:  # too few rows or labels to be recognized on their own
        labels = answers
        continues = bool(answers) and len(new) <= 1 and all(map(can_be_label, answers.values()))
    return replace(profile, labels=sorted((labels | earlier).values())) if continues else profile


def inherit_template(rows: RowsOptions, options: dict[str, Any], profile: DataProfile) -> dict[str, Any]:
    """Return the `tasks.rows` options with the earlier run's template, fitted to the new labels and prompt column.

    They are unchanged if the metric differs, if a label was dropped, or if the template does not fit the new columns.
    """
    examples = profile.first
    labels = options.get("labels", [])
    if not rows.template or examples.conversational:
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


def describe_inheritance(earlier: RowsOptions, rows: RowsOptions, profile: DataProfile) -> list[str]:
    """Return the plan's warnings about the parts of the earlier task that a run on `rows` drops or may forget."""
    lines = []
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
