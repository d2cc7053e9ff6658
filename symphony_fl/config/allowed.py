"""The local resources that a received recipe may use: the bundled models, and those that the device's owner
listed.

Nothing is looked up before it is allowed, and the error is the same whether or not the resource exists. A
model's name and a data source can be a folder or a hub repository. Without this rule a server could make a
device load any file, and learn from the errors which files exist.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from pathlib import PurePath

from symphony_fl import registry
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.feedback import FileOptions, RunSourceOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.stored.models import CONVERTED_SMOLLM2

SHIPPED_MODELS = (*registry.list_bundled("models"), "smollm2")
REAL_CELLS = "cells=real"
"""The entry of `Allowed.sources` by which an owner consents to training on a database's real cells."""
_SUGGESTED_MODELS = [name for name in SHIPPED_MODELS if name != CONVERTED_SMOLLM2]
_PATH_SYNTAX = re.compile(r"[/\\*?]|\.\.")


@dataclass(frozen=True)
class Allowed:
    """The resources that a device's owner has allowed.

    Attributes
    ----------
    models : further values of `model.name`; `NAME@REVISION` for a recipe with `model.revision`
    sources : entries of `tasks.sources` and other data that a recipe may name, word for word
    bindings : the owner's data and reward functions, which replace those of the recipe
    privacy_unit : the owner's unit of privacy, empty for a row; None if the owner has set no budget
    """

    models: frozenset[str] = frozenset()
    sources: frozenset[str] = frozenset()
    bindings: Bindings = field(default_factory=Bindings)
    privacy_unit: str | None = None

    def check(self, recipe: Recipe) -> None:
        """Check a received recipe's model, data and reward code against the allowlist, without looking at any file.

        Raises
        ------
        RecipeError
            It names a resource that the owner did not list, or would send text from private rows to other agents.
        """
        installed = registry.items("models")  # a device loads no plug-in files, so its owner installed these
        if recipe.model.revision:  # anyone can add a revision to a hub repository by a pull request
            model = f"{recipe.model.name}@{recipe.model.revision}"
            if model not in self.models:
                raise RecipeError(
                    f"model.revision = {recipe.model.revision!r}: is not allowed on this device; its owner "
                    f"can allow it (symphony up --model {model})"
                )
        elif recipe.model.name not in {*SHIPPED_MODELS, *self.models, *installed}:
            raise RecipeError(
                f"model.name = {recipe.model.name!r}: must be {' or '.join(_SUGGESTED_MODELS)} unless the "
                "device's owner allows another model (symphony up --model NAME)"
            )
        for rows in recipe.tasks.rows:
            self._check_data(rows)
            self._check_rewards(rows)
            if rows.has_tools and rows.name not in {*self.bindings.env, *self.bindings.tools}:
                raise RecipeError(
                    "tasks.rows.env: a device runs only the environment and tools that its owner names "
                    f"(symphony up --env {rows.name}=FILE.py:CLASS, or --tools {rows.name}=FILE.py)"
                )
            for key in ("unlabelled", "questions", "writer"):
                is_local = (key, getattr(rows, key)) == ("writer", "self")  # the agent's own adapter
                if getattr(rows, key) and not is_local and rows.name not in getattr(self.bindings, key):
                    raise RecipeError(
                        f"tasks.rows.{key}: only a device's owner can name it (symphony up --{key} {rows.name}=...)"
                    )
        # A skill of an earlier run is still installed in the agent's process, so its name alone would select it.
        tasks = recipe.tasks
        used = {*tasks.skills, *tasks.unseen, *(level.rpartition(":")[0] for level in tasks.harder)}
        if missing := (used & self.bindings.names) - {rows.name for rows in tasks.rows}:
            raise RecipeError(
                f"tasks.rows: needs an entry for {min(missing)!r}, which this device binds to files"
            )
        if not used.isdisjoint(self.bindings.data):
            _check_rows_stay_local(recipe)
        self._check_privacy(recipe)
        for rows in recipe.tasks.rows:
            self._check_cells(rows)
        feedback = getattr(recipe.feedback, "source", None)
        files = [f"feedback={feedback.path}"] if isinstance(feedback, FileOptions | RunSourceOptions) else []
        files += (
            [f"adapter={recipe.adapter.start}"]
            if recipe.adapter.start and not recipe.adapter.earlier_run
            else []
        )
        for entry in (*recipe.tasks.sources, *recipe.tasks.tests, *files):
            if entry not in self.sources:
                raise RecipeError(
                    f"tasks.sources: {entry!r}: is not allowed on this device; its owner can allow it "
                    "(symphony up --source ENTRY)"
                )

    def _check_privacy(self, recipe: Recipe) -> None:
        """Reject a run outside the owner's budget, and a private one that would publish scores on private rows."""
        options = recipe.privacy
        unit = self.privacy_unit
        if options.canaries:
            raise RecipeError("privacy.canaries (--audit): needs a simulation")
        if unit is not None and not options.epsilon:
            raise RecipeError("privacy.epsilon: this device has a privacy budget, so the run needs --epsilon")
        if unit not in (None, options.unit):
            raise RecipeError(
                f"privacy.unit = {options.unit!r}: must equal the --privacy-unit of the device's owner"
            )
        for rows in map(self.bindings.apply, recipe.tasks.rows if options.epsilon else ()):
            if not rows.test or any(
                PurePath(one).is_relative_to(rows.test) for one in (rows.source, *rows.files)
            ):
                raise RecipeError(
                    "privacy.epsilon: scores are sent without noise, so this device needs separate rows that may be "
                    f"public (--test {rows.name}=PATH)"
                )

    def _check_cells(self, rows: RowsOptions) -> None:
        """Reject training on the real values of the owner's private database or tools, without consent."""
        is_private = rows.name in {*self.bindings.data, *self.bindings.tools} - set(self.bindings.public)
        if rows.uses_real_cells and is_private and REAL_CELLS not in self.sources:
            raise RecipeError(
                "tasks.rows.cells = 'real': peers could learn the values in this device's database or tools; its "
                "owner can allow that (symphony up --real-cells), or the run can set tasks.rows.cells=invented"
            )

    def _check_data(self, rows: RowsOptions) -> None:
        """Reject training and test data that the owner has neither bound nor listed."""
        for key in ("split", "test_split", "config"):
            if _PATH_SYNTAX.search(value := getattr(rows, key)):
                raise RecipeError(f"tasks.rows.{key} = {value!r}: must be a name, not a path or pattern")
        if rows.reveal:
            raise RecipeError(
                "tasks.rows.reveal: a recipe cannot reveal a device's secret columns; remove it"
            )
        if rows.public and rows.name not in self.bindings.data:
            raise RecipeError(
                f"tasks.rows.public: only a device's owner can declare that (symphony up --public {rows.name}=PATH, "
                "or --data for private rows)"
            )
        training = [path for path in (rows.source, *rows.files) if path]
        if rows.needs_data and not training and rows.name not in self.bindings.data:
            raise RecipeError(
                f"tasks.rows: this device has no data for {rows.name!r} (symphony up --data {rows.name}=PATH)"
            )
        for option, bound, paths, split in (
            ("--data", self.bindings.data, training, rows.split),
            ("--test", self.bindings.test, [rows.test] if rows.test else [], rows.test_split),
        ):
            for path in () if rows.name in bound else paths:
                if (entry := f"{rows.name}={path}:{split}") not in self.sources:
                    raise RecipeError(
                        f"tasks.rows: {entry!r}: is not allowed on this device; its owner can allow it "
                        f"(symphony up --source ENTRY) or replace it (symphony up {option} {rows.name}=PATH)"
                    )

    def _check_rewards(self, rows: RowsOptions) -> None:
        """Raise RecipeError if `rows` needs reward functions and the owner has bound none, or not one per weight."""
        functions = self.bindings.rewards.get(rows.name, ())
        option = f"symphony up --reward {rows.name}=FILE.py:FUNCTION"
        if not functions and (rows.rewards or (rows.metric == "reward" and not rows.env)):
            raise RecipeError(
                f"tasks.rows.rewards: a device loads only reward code that its owner names ({option})"
            )
        if rows.reward_weights and len(rows.reward_weights) != len(functions):
            raise RecipeError(
                f"tasks.rows.reward_weights = {rows.reward_weights}: the device's owner must name one function "
                f"per weight ({option})"
            )


def _check_rows_stay_local(recipe: Recipe) -> None:
    """Reject settings that would send text derived from private rows to other agents."""
    where = "on a device with private data (symphony up --data)"
    if recipe.strategy.name == "centralized":
        raise RecipeError(
            f"strategy = 'centralized': sends completions to other agents; use gossip or fedavg {where}"
        )
    if share := getattr(recipe.selfplay, "share", 0):
        raise RecipeError(f"selfplay.share = {share}: sends tasks to other agents; must be 0 {where}")
