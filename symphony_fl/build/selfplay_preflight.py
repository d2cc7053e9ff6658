"""Reports and checks before training on a database, on unlabelled rows, or on written prompts."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from symphony_fl.config.options import Recipe
from symphony_fl.data.names import list_names
from symphony_fl.errors import printable
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.skills.databases.shapes import SHAPES
from symphony_fl.learning.skills.databases.skill import OWN_WRITER, OWNER_LEVEL, DatabaseSkill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.task_sampler import held_out

Report = Callable[[str], None]


def report_unlabelled(parts: Sequence[PromptAnswer], report: Report) -> None:
    """Report a skill's number of unlabelled rows, and warn if it has none. `parts` are its instances, one per agent."""
    skill, total = parts[0], sum(part.count_unlabelled() for part in parts)
    if skill.unlabelled:
        examples, name = skill.own_unlabelled[-1][0].examples, Path(skill.unlabelled).name
        for line in examples.report():
            report(f"{name}: {line}")
        if answered := sum(map(bool, examples.first_answers())):
            report(f"{name}: the {answered:,} answers in {examples.answer_column!r} are not used")
    if total:
        report(f"{skill.name}: {total:,} unlabelled rows")
    else:
        report(
            f"warning: {skill.name}: every row has an answer, so selfplay=votes has no effect; add --unlabelled"
        )


def report_database(recipe: Recipe, skill: DatabaseSkill, report: Report) -> None:
    """Report each database's tables and shapes, and the questions to train and to evaluate on."""
    parts = [replace(skill, agent=agent) for agent in range(len(skill.files) or skill.partition.agents)]
    for path in dict.fromkeys(part.path for part in parts):
        owners = [part for part in parts if part.path == path]
        shapes = [shape for shape in SHAPES if any(shape in part.generator.shapes for part in owners)]
        schema, missing = owners[0].schema, [shape for shape in skill.shapes or SHAPES if shape not in shapes]
        sizes = f"{len(schema.tables):,} tables and views, {len(schema.links):,} foreign keys"
        summary = f"{sizes}; shapes: {', '.join(shapes)}"
        for line in (summary + (f"; not possible: {', '.join(missing)}" if missing else ""), *schema.notes):
            report(printable(f"{Path(path).name}: {line}", 400))
    files = [(skill.questions, skill.load_rows())] if skill.questions else []
    for path, rows in (*files, (skill.test, skill.load_test())):
        for line in rows.examples.report() if rows else ():
            report(f"{Path(path).name}: {line}")
    if skill.questions:
        report(
            f"{skill.name}: {sum(len(part.own_rows) for part in parts):,} training questions besides generated ones"
        )
        if not skill.validation_tasks:
            report(f"{skill.name}: no validation, and so no gate; that takes about 40 questions")
    elif recipe.tasks.validation:
        report(f"{skill.name}: there is no validation without real questions; name them with --questions")
    tasks = held_out([skill.name], recipe.tasks.held_out, recipe.tasks.held_out_seed)
    if tasks[0].difficulty != OWNER_LEVEL:
        report(f"{skill.name}: evaluation uses {len(tasks):,} generated questions; add --test for real ones")
    else:
        report(f"{skill.name}: {len(tasks):,} evaluation questions")


def check_writer(recipe: Recipe, writer: str, report: Report) -> None:
    """Raise SkillError if the model that writes database questions is the trained one, missing, or not a chat model.

    For an endpoint, only report that it receives values of the database. Loads no weights.
    """
    from symphony_fl.learning.model.text_model import load_text_model

    if "://" in writer:
        report("the writer's endpoint receives generated questions, with names and values of the database")
    elif writer == recipe.model.name:
        raise SkillError(f"tasks.rows.writer: is the trained model; name a larger one, or {OWN_WRITER}")
    elif writer not in ("", OWN_WRITER):
        try:
            has_template = load_text_model(writer).tokenizer.chat_template is not None
        except ModelError as error:
            raise SkillError(str(error).replace("model.name", "tasks.rows.writer")) from None
        if not has_template:
            raise SkillError(f"tasks.rows.writer = {writer!r}: has no chat template; name an instruct model")


def check_proposal_rewards(recipe: Recipe, skill: PromptAnswer, task: Task, text: str) -> None:
    """Raise SkillError if a reward function needs dataset columns that self-play's written prompts lack.

    It scores the completion `text` on `task` with and without those columns.
    """
    if recipe.selfplay.name not in ("cells", "prompts") or task.example is None:
        return
    example = replace(
        task.example, columns=skill.derive_columns(task.example, skill.extract_input(task.prompt))
    )
    lacking = [name for name, value in example.columns.items() if value is None]
    problem = f"selfplay = {recipe.selfplay.name!r}: written prompts have no values in {list_names(lacking)}"
    assert skill.rewards is not None
    if any(
        name in inspect.signature(function).parameters
        for function in skill.rewards.load()
        for name in lacking
    ):
        raise SkillError(f"{problem}, which a reward takes as an argument; set selfplay=none")
    try:
        original, written = skill.score([task, replace(task, example=example)], [text] * 2, [[0]] * 2)[0]
    except SkillError as error:
        raise SkillError(f"{problem}, which a reward needs; set selfplay=none. {error}") from None
    if lacking and math.isnan(written) and not math.isnan(original):
        raise SkillError(f"{problem}, without which no reward applies; set selfplay=none")
