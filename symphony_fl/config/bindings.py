"""Data and reward functions that a device's owner binds to skill names. Bindings never leave the device."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from symphony_fl.config.rows import RowsOptions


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

    @property
    def names(self) -> set[str]:
        """Skills that have a binding."""
        return {name for bound in vars(self).values() for name in bound}

    def apply(self, rows: RowsOptions) -> RowsOptions:
        """Return `rows` with the data files, writer and reward functions that are bound to its skill name, if any.

        Bound training data also resets the partition options.
        """
        update: dict[str, Any] = {}
        if rows.name in self.data:
            update = RowsOptions(source=self.data[rows.name]).model_dump(
                include={"source", "files", "partition", "partition_by", "concentration", "generated_tasks"}
            )
            update["public"] = rows.public and rows.name in self.public
        for key in ("test", "unlabelled", "questions", "writer"):
            if rows.name in (bound := getattr(self, key)):
                update[key] = bound[rows.name]
        if (
            rows.name in self.env or rows.name in self.tools
        ):  # the recipe's own code never runs beside the owner's
            update |= {"env": self.env.get(rows.name, ""), "tools": list(self.tools.get(rows.name, ()))}
        if rows.name in self.rewards:
            update["rewards"] = list(self.rewards[rows.name])
        return rows.model_copy(update=update) if update else rows
