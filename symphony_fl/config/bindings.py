"""Data and reward functions that a device's owner binds to skill names. Bindings never leave the device."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.rows import RowsOptions

_FIELD = re.compile(r"\{\{|\}\}|\{([^{}]+)\}")  # or a literal brace


@dataclass(frozen=True)
class Bindings:
    """Values of `symphony up --data`, `--test`, `--reward` and the options named like the other fields, by skill."""

    data: Mapping[str, str] = field(default_factory=dict)
    test: Mapping[str, str] = field(default_factory=dict)
    rewards: Mapping[str, Sequence[str]] = field(default_factory=dict)
    unlabelled: Mapping[str, str] = field(default_factory=dict)
    questions: Mapping[str, str] = field(default_factory=dict)
    writer: Mapping[str, str] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)
    tools: Mapping[str, Sequence[str]] = field(default_factory=dict)
    public: Mapping[str, str] = field(default_factory=dict)  # the part of `data` that may be shared
    prompt: Mapping[str, Sequence[str]] = field(default_factory=dict)  # a column per field of the template
    answer: Mapping[str, str] = field(default_factory=dict)
    label_map: Mapping[str, Sequence[str]] = field(default_factory=dict)

    @property
    def names(self) -> set[str]:
        """Skills that have a binding."""
        return {name for bound in vars(self).values() for name in bound}

    def apply(self, rows: RowsOptions) -> RowsOptions:
        """Return `rows` with the data files, writer and reward functions that are bound to its skill name, if any.

        Bound training data also resets the partition options. Raises RecipeError if the columns do not fit.
        """
        update: dict[str, Any] = {}
        if rows.name in self.data:
            update = RowsOptions(source=self.data[rows.name]).model_dump(
                include={"source", "files", "partition", "partition_by", "concentration", "generated_tasks"}
            )
            update["public"] = rows.public and rows.name in self.public
        for key in ("test", "unlabelled", "questions", "writer", "answer"):
            if rows.name in (bound := getattr(self, key)):
                update[key] = bound[rows.name]
        if (
            rows.name in self.env or rows.name in self.tools
        ):  # the recipe's own code never runs beside the owner's
            update |= {"env": self.env.get(rows.name, ""), "tools": list(self.tools.get(rows.name, ()))}
        if rows.name in self.rewards:
            update["rewards"] = list(self.rewards[rows.name])
        if rows.name in self.label_map:
            update["label_map"] = list(self.label_map[rows.name])
        if rows.name in self.prompt:
            update |= _rename_inputs(rows, self.prompt[rows.name])
        return rows.model_copy(update=update) if update else rows


def _rename_inputs(rows: RowsOptions, columns: Sequence[str]) -> dict[str, str]:
    """Return the options under which the owner's `columns` give the task's prompts."""
    fields = list(dict.fromkeys(filter(None, _FIELD.findall(rows.column_template)))) or [rows.prompt]
    if len(columns) != len(fields):
        raise RecipeError(
            f"--prompt: name one column for each of the task's inputs, in their order: {fields}"
        )
    names = dict(zip(fields, columns, strict=True))

    def rename(match: re.Match[str]) -> str:
        return f"{{{names[match[1]]}}}" if match[1] else match[0]

    options = {"prompt": names.get(rows.prompt, rows.prompt)}
    if rows.column_template:
        options["template"] = _FIELD.sub(rename, rows.template)
    return options
