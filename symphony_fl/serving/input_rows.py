"""Prompts for the rows of a new table, built as the run built its own."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.data.columns import ANSWER_NAMES, PROMPT_NAMES, Columns, choose_columns
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.examples import Example
from symphony_fl.data.layouts import Row
from symphony_fl.data.names import list_names, list_nested_names, normalize_name, select_names
from symphony_fl.data.row_reader import RowReader
from symphony_fl.data.templates import escape, parse_template
from symphony_fl.data.values import get_cell, is_conversation
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import ConversationError
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.serving.replies import TextSkill, render_input


def list_input_columns(skill: TextSkill | None) -> tuple[str, ...]:
    """Return the columns that the run read its inputs from; empty if it named none."""
    if not isinstance(skill, PromptAnswer):
        return ()
    if skill.reads_source:
        return (skill.prompt or "question",)
    if skill.template:
        return tuple(dict.fromkeys(parse_template(skill.template).fields))
    column = skill.prompt or skill.input_column
    return (column,) if column else ()


class RowRenderer:
    """Renders rows with the columns `names`, of which `sample` shows the content.

    `column` names the input column if it is not the run's. Paths in the rows are relative to `folder`.

    Raises
    ------
    DataError
        The input columns are missing or ambiguous.
    """

    def __init__(
        self,
        recipe: Recipe,
        skill: TextSkill | None,
        names: Sequence[str],
        sample: Sequence[Row],
        column: str = "",
        folder: Path = Path(),
    ) -> None:
        self._folder = folder
        self._recipe = recipe
        self._skill = skill
        self._reads_rows = isinstance(skill, PromptAnswer) and not skill.reads_source
        self.columns = self._choose_columns(names, sample, column)
        if self.columns.conversational and not (self._reads_rows and task_form(recipe).chat):
            raise DataError("the rows are lists of messages, but the run was trained on texts")
        self._reader = RowReader(self.columns)

    def describe(self) -> str:
        """Return one line that names the columns from which each part of the prompt is read."""
        used = self.columns.list_used()
        return "; ".join(f"{part}: {list_names(names)}" for part, names in used.items() if part != "answer")

    def render(self, policy: Policy, row: Row) -> Prompt:
        """Return a row's prompt. Raises RowError if it has none."""
        text, messages, prefill = self._reader.read_prompt(row)
        try:
            text.encode()
            if isinstance(self._skill, PromptAnswer) and (
                task := self._skill.request_row(text, row, self._folder)
            ):
                return task_form(self._recipe).prompt(policy.base, task)
            if self._skill is None or not self._reads_rows:
                return render_input(policy, self._recipe, self._skill, text)
            example = Example(0, text, messages, (), dict(row), prefill)
            return task_form(self._recipe).prompt(
                policy.base, Task(self._skill.name, text, "", example=example)
            )
        except UnicodeError:
            raise RowError("invalid characters; save the file as UTF-8") from None
        except ConversationError as error:
            raise RowError(error) from None

    def _choose_columns(self, names: Sequence[str], sample: Sequence[Row], column: str) -> Columns:
        """Map a table's columns to the run's prompt or template, ignoring answers. Raises DataError if that fails.

        `column`, or else a column with a usual name for prompts, stands in for the run's input column.
        """
        skill = self._skill if isinstance(self._skill, PromptAnswer) and self._reads_rows else None
        expected = list_input_columns(self._skill)
        available = [*names, *list_nested_names(sample)]
        missing = [name for name in expected if not select_names(available, normalize_name(name))]
        if missing and not column:
            column = _find_substitute(names, missing, is_only_input=len(expected) == 1)
        prompt = column or next(iter(expected), "")
        template = skill.template if skill else ""
        if column and not select_names(available, normalize_name(column)):
            raise DataError(f"--prompt: no column {column!r}; the columns are {list_names(names)}")
        if any(is_conversation(get_cell(row, prompt)) for row in sample):
            template = ""
        elif skill and template and column:
            before, after = map(escape, skill.frame)
            template = f"{before}{{{column}}}{after}"
        # Answers play no part, and must not make the choice ambiguous.
        inputs = set(map(normalize_name, (column, *expected)))
        answers = [name for name in select_names(names, *ANSWER_NAMES) if normalize_name(name) not in inputs]
        columns = choose_columns(
            [name for name in names if name not in answers],
            sample,
            prompt="" if template else prompt,
            answer="",
            template=template,
            require_answer=False,
            use_layout=skill is not None and skill.layout == "auto",
        )
        if (layout := columns.layout) is None or skill is None:
            return columns
        layout = replace(layout, reasoning="", flag="")
        has_letters = bool(skill.labels) and all(len(label) == 1 for label in skill.labels)
        if layout.choices and all(len(name) == 1 for name in layout.choices.columns):  # such as `a` and `b`
            is_choice = has_letters or "letter" in skill.template
            layout = layout if is_choice else replace(layout, choices=None)
        return replace(columns, layout=layout)


def _find_substitute(names: Sequence[str], missing: Sequence[str], *, is_only_input: bool) -> str:
    """Return the one column with a usual name for prompts. Raises DataError if it cannot replace `missing`.

    `is_only_input` means that the run has a single input column; otherwise no substitute is accepted.
    """
    candidates = select_names(names, *PROMPT_NAMES)
    if is_only_input and len(candidates) == 1:
        return candidates[0]
    fix = "name the input column with --prompt" if is_only_input else "rename the columns"
    raise DataError(
        f"no column {list_names(missing)}, which the run was trained on; the columns are {list_names(names)}; "
        f"{fix}, or add a header row if these are data"
    )
