"""The kind of source for databases."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any, cast

from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.resources import get_local_device
from symphony_fl.build.samplers import compute_needs
from symphony_fl.build.sources import PlanContext, ProposerContext, Report, Source, Values
from symphony_fl.config.learning import EpisodicOptions, LearnabilityOptions, QueriesOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.paths import is_postgres_url
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import WRITER_KEY_VARIABLE, RowsOptions
from symphony_fl.data.errors import DataError
from symphony_fl.errors import printable
from symphony_fl.learning.chat_endpoint import ChatEndpoint, EndpointError
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.base import CONTROL, Task
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.sources.databases.files import is_database
from symphony_fl.sources.databases.reading import Reading, matches, parse_key
from symphony_fl.sources.databases.shapes import SHAPES
from symphony_fl.sources.databases.sheets import has_linked_sheets
from symphony_fl.sources.databases.skill import (
    OWN_WRITER,
    OWNER_LEVEL,
    DatabaseSkill,
    choose_template,
)
from symphony_fl.sources.databases.snapshots import locate_database
from symphony_fl.training.choices import ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import TaskProposer
    from symphony_fl.training.duration import Costs

QUERY_TOKENS = 96
SLOW_PARAMETERS = 1e9  # from which a step saves time by sampling less
CAPABLE_PARAMETERS = 3e9  # smaller models fail most attempts, so that attempts only double a step's cost
_INHERITED = ("linking", "exclude", "reveal", "grammar", "candidates", "foreign_keys")
# Another value of one of these options makes a folder of tables a dataset.
_ROW_OPTIONS = RowsOptions(metric="sql").model_dump(
    include={"metric", "prompt", "answer", "template", "rewards", "documents", "split", "config", "kind"}
)
_PARTITIONS = (("iid", ""), ("column", "table"), ("column", "shape"))


class Databases(Source):
    """Databases, whose questions are generated and whose queries are judged by running them."""

    name = "databases"
    noun = "a database (metric sql)"
    proposers = (QueriesOptions,)
    own_options = ("questions", "shapes", "writer", "cells", *_INHERITED)
    unused_options = ("documents", "labels", "layout")
    exported_options = ("name", "metric", "template", "max_new_tokens", "stop", "multiline", *_INHERITED)
    load_arguments = ("database",)
    template_fields = ("tables", "question")
    is_generated = has_control = True
    min_steps = 36

    @property
    def selector(self) -> Values:
        return {"metric": "sql"}

    def reads_url(self, url: str) -> bool:
        return is_postgres_url(url)

    def detect(self, paths: Sequence[str], options: Values) -> bool:
        databases = list(filter(is_database, paths))
        metric = options.get("metric", "sql")
        if all(
            str(options.get(key, value)).lower() == str(value).lower() for key, value in _ROW_OPTIONS.items()
        ):
            databases += filter(has_linked_sheets, paths)
        if (
            databases
            and "metric" not in options
            and (others := [path for path in paths if path not in databases])
        ):
            problem = f"{databases[0]} is a database, but {others[0]} is not"
            raise LocalRecipeError(f"{problem}; give questions about a database with --questions")
        if databases and metric != "sql":
            raise LocalRecipeError(f"--metric {metric}: queries are judged by running them; remove it")
        return bool(databases)

    def prepare_options(self, options: Values, earlier: RowsOptions | None) -> Values:
        inherited = earlier.model_dump(include=set(_INHERITED)) if earlier else {}
        return inherited | options | self.selector

    def read(self, rows: RowsOptions, earlier: RowsOptions | None, report: Report) -> None:
        for url in filter(is_postgres_url, rows.files or [rows.source]):
            report(f"sampling {url} ...")
            try:
                locate_database(url, _build_reading(rows), refresh=True)
            except DataError as error:
                raise LocalRecipeError(str(error)) from None

    def infer_tasks(self, plan: PlanContext) -> Values:
        cells = "invented" if plan.on_devices else "real"
        return {"rows": [{"max_new_tokens": QUERY_TOKENS, "cells": cells} | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        from symphony_fl.training.scaling import count_parameters

        parts = ["questions"]
        if general["learner"].get("supervised"):
            parts += ["targets", "sampling"]
            size = count_parameters(plan.recipe)
            if size >= CAPABLE_PARAMETERS:
                parts.append("capable")
            elif size >= SLOW_PARAMETERS:
                parts.append("slow")
        if general["exchange"]["selection"]["name"] == "topk":
            parts.append("exchange")
        return ExplainedValues(select_parts("sql", *parts))

    def list_constraints(self, rows: RowsOptions) -> Iterable[tuple[str, object, str]]:
        has_columns = rows.test or rows.questions or not (rows.source or rows.files)
        for key in ("prompt", "answer"):
            yield key, has_columns, "names a column of --questions or --test, but there is neither"
        are_known = len(set(rows.shapes) & set(SHAPES)) == len(rows.shapes)
        yield "shapes", are_known, f"must be distinct names among {', '.join(SHAPES)}"
        fix = "a database can be divided only by column:table or column:shape; with iid, agents share its tables"
        yield "partition", (rows.partition, rows.partition_by) in _PARTITIONS, fix

    def check_recipe(self, recipe: Recipe) -> None:
        if any(
            rows.is_database and rows.grammar == "business" and not rows.candidates
            for rows in recipe.tasks.rows
        ):
            raise RecipeError(
                "tasks.rows.candidates = 0: generated queries leave out the joins; set tasks.rows.candidates=8, or "
                "tasks.rows.grammar=templates"
            )

    def check_privacy(self, recipe: Recipe) -> None:
        raise RecipeError(
            "--epsilon and --audit: a database's questions combine many rows; to train on no real cell, set "
            "tasks.rows.cells=invented"
        )

    def check_proposer(self, recipe: Recipe) -> None:
        rows = recipe.tasks.rows
        if any(entry.levels != "auto" for entry in rows):
            raise RecipeError("tasks.rows.levels: must be 'auto' for 'queries', whose levels are the shapes")
        if recipe.selfplay != QueriesOptions() and all(entry.source and not entry.writer for entry in rows):
            raise RecipeError("selfplay.written: has no effect without tasks.rows.writer")
        for writer in filter(None, (localize_rows(entry).writer for entry in rows)):
            if not getattr(recipe.learner, "supervised", 0):
                raise RecipeError("tasks.rows.writer (--writer): needs learner.supervised above 0")
            try:
                if "://" in writer:
                    ChatEndpoint(writer, WRITER_KEY_VARIABLE)
            except EndpointError as error:
                raise LocalRecipeError(f"tasks.rows.writer: {error}") from None

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: DatabaseSkill, report: Report) -> None:
        _check_patterns(skill)
        _check_keys(skill)
        if not recipe.learner.prompts:
            _check_targets(skill)
        report_database(recipe, skill, report)
        check_writer(recipe, rows.writer, report)

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> DatabaseSkill:
        fields["template"] = rows.template or choose_template(chat=recipe.tasks.prompt == "chat")
        fields |= {"candidates": rows.candidates, "invents_cells": rows.cells == "invented"}
        return DatabaseSkill(
            questions=rows.questions, shapes=tuple(rows.shapes), reading=_build_reading(rows), **fields
        )

    def invent_tasks(self, skill: DatabaseSkill, texts: Sequence[str], count: int) -> list[Task]:
        return skill.invent_tasks(count)

    def needs_samples(self, recipe: Recipe, *, on_devices: bool) -> bool:
        """Real questions, which any device may bring, can have a result instead of a target."""
        from symphony_fl.training.scaling import count_parameters

        if on_devices or any(rows.questions or rows.writer for rows in recipe.tasks.rows):
            return True
        return recipe.selfplay.name != "queries" or count_parameters(recipe) >= SLOW_PARAMETERS

    def choose_shares(self, recipe: Recipe, skills: Sequence[DatabaseSkill]) -> tuple[float, float]:
        prompts = 0.5 if any(skill.has_questions for skill in skills) else 1.0
        return prompts, 1 - fmean(skill.share_with_sql for skill in skills) / 2

    def build_proposer(self, context: ProposerContext) -> TaskProposer | None:
        from symphony_fl.sources.databases.selfplay.proposer import QueryProposer
        from symphony_fl.sources.databases.selfplay.writers import build_writer

        if not any(places := (context.prompts, context.targets)):
            return None
        recipe = context.recipe
        counts = {}
        floor = 1.0
        if isinstance(recipe.curriculum, LearnabilityOptions):
            assert context.memory is not None and isinstance(recipe.memory, EpisodicOptions)
            counts = context.memory.counts(recipe.memory.discount)
            floor = recipe.curriculum.floor
        writers = {
            rows.name: build_writer(rows.writer, get_local_device(recipe), recipe.model.dtype)
            for rows in map(localize_rows, recipe.tasks.rows)
            if rows.writer
        }
        needs = compute_needs(recipe, context.shared)
        written = cast(QueriesOptions, recipe.selfplay).written
        return QueryProposer(context.skills, *places, counts, needs, floor, writers, written, context.seed)

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        learner = recipe.learner
        share = cast(QueriesOptions, recipe.selfplay).written
        seconds = 2 * costs.sample(share * learner.steps * getattr(learner, "supervised", 0), learner.samples)
        return 0.0, seconds if recipe.tasks.rows[0].writer else 0.0  # as if it had the solver's size


DATABASES = Databases()


def _build_reading(rows: RowsOptions) -> Reading:
    """Return the options by which a skill reads its databases."""
    return Reading(
        rows.linking,
        tuple(rows.exclude),
        tuple(rows.reveal),
        composes=rows.grammar != "templates",
        foreign_keys=tuple(rows.foreign_keys),
    )


def _check_patterns(skill: DatabaseSkill) -> None:
    """Raise SkillError for an entry of `exclude` or `reveal` that matches nothing, since a typo would expose data."""
    schemas = [part.schema for part in skill.list_parts()]
    names = [name for schema in schemas for name in schema.excluded]
    names += [
        f"{name}.{one.name}"
        for schema in schemas
        for name in schema.tables
        for one in schema.tables[name].columns
    ]
    for key in ("exclude", "reveal"):
        for pattern in getattr(skill.reading, key):
            if not any(matches(pattern, name) for name in names):
                raise SkillError(
                    f"tasks.rows.{key}: {pattern!r} matches nothing; write TABLE, TABLE.COLUMN or *.COLUMN"
                )


def _check_keys(skill: DatabaseSkill) -> None:
    """Raise SkillError for an entry of `foreign_keys` that fits none of the databases."""
    databases = [
        {name: [one.name for one in table.columns] for name, table in part.schema.tables.items()}
        for part in skill.list_parts()
    ]
    for text in skill.reading.foreign_keys:
        if not any(parse_key(text, columns) for columns in databases):
            raise SkillError(
                f"tasks.rows.foreign_keys: {text!r} does not name two columns of the database; "
                "write the referring one first, as in orders.user_id=customers.id"
            )


def _check_targets(skill: DatabaseSkill) -> None:
    """Raise SkillError for real questions from which a run without sampling would learn nothing."""
    if any(part.has_questions and part.share_with_sql < 1 for part in skill.list_parts()):
        raise SkillError(
            f"{skill.questions}: questions with only a `result` need sampling; add their `sql`, or remove "
            "learner.prompts=0"
        )


def report_database(recipe: Recipe, skill: DatabaseSkill, report: Report) -> None:
    """Report each database's tables and shapes, and the questions to train and to evaluate on."""
    parts = skill.list_parts()
    for path in dict.fromkeys(part.path for part in parts):
        owners = [part for part in parts if part.path == path]
        shapes = [shape for shape in SHAPES if any(shape in part.generator.shapes for part in owners)]
        schema = owners[0].schema
        missing = [shape for shape in skill.shapes or SHAPES if shape not in shapes]
        sizes = f"{len(schema.tables):,} tables and views, {len(schema.links):,} foreign keys"
        summary = f"{sizes}; shapes: {', '.join(shapes)}"
        for line in (summary + (f"; not possible: {', '.join(missing)}" if missing else ""), *schema.notes):
            report(printable(f"{Path(path).name}: {line}", 400))
    files = [(skill.questions, skill.load_rows())] if skill.questions else []
    for path, rows in (*files, (skill.test, skill.load_test())):
        if rows:
            for line in rows.examples.report():
                report(f"{Path(path).name}: {line}")
    if skill.questions:
        report(
            f"{skill.name}: {sum(len(part.own_rows) for part in parts):,} training questions besides generated ones"
        )
    if any(task.origin == CONTROL for task in skill.validation_tasks):
        report(
            f"{skill.name}: validation uses bundled questions, only to detect a worse model; "
            "give at least 40 of your own with --questions"
        )
    elif skill.questions and not skill.validation_tasks:
        report(f"{skill.name}: no validation, and so no gate; that takes about 40 questions")
    elif recipe.tasks.validation and not skill.questions:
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
