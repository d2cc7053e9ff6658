"""Validation of a recipe's tasks: their rows must exist, and the model must be able to read them."""

from __future__ import annotations

import re
import sys
from functools import partial

from symphony_fl import registry
from symphony_fl.build.components import build_row_skill, held_out_tasks, list_owners
from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.sources import (
    get_source,
    list_sources,
)
from symphony_fl.config.learning import GRPOOptions, PromptsOptions, SelfPlayOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import MAX_DESCRIPTION, MAX_EXAMPLE_LENGTH, MAX_EXAMPLES, MAX_LABELS, RowsOptions
from symphony_fl.data.tables import DataError
from symphony_fl.data.templates import parse_template
from symphony_fl.environment import hide_password
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.base import ChatSkill, SkillError
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.stored.added_options import is_unset


def check_rows(recipe: Recipe) -> None:
    """Raise RecipeError for an invalid skill name, `tasks.rows` option or supervised-loss option. Reads no data.

    Rows must belong to a listed skill, and their paths must resolve alike in all processes.
    """
    for name in (*recipe.tasks.skills, *recipe.tasks.unseen):
        if not re.fullmatch(r"[A-Za-z0-9_.-]+", name):  # it becomes part of metric names
            raise RecipeError(
                f"tasks.skills = {name!r}: must consist of ASCII letters, digits, '_', '.' and '-'"
            )
    names = [rows.name for rows in recipe.tasks.rows]
    if len(set(names)) < len(names):
        raise RecipeError(f"tasks.rows.name = {names}: must be distinct")
    _check_supervision(recipe)
    for rows in recipe.tasks.rows:
        if not rows.name.isidentifier() or rows.name not in recipe.tasks.skills:
            raise RecipeError(
                f"tasks.rows.name = {rows.name!r}: must be a single word that is also listed in tasks.skills"
            )
        if "" in rows.stop:
            raise RecipeError(f"tasks.rows.stop = {rows.stop}: must not contain empty strings")
        paths = [(key, getattr(rows, key)) for key in ("source", "test", "unlabelled", "questions")]
        paths += [("files", file) for file in rows.files]
        for key, path in paths:
            if hide_password(path) != path:  # recipe files and overrides have lost it by now
                raise LocalRecipeError(f"tasks.rows.{key}: holds a password; remove it and set PGPASSWORD")
            if key in ("source", "files") and get_source(rows).reads_url(path):
                continue
            on_hub = path.count("/") == 1 and not path.startswith(".")
            if path and not on_hub and not path.startswith(("/", "~")):
                raise LocalRecipeError(
                    f"tasks.rows.{key} = {path!r}: must be a hub dataset owner/name or an absolute path "
                    "(starting with / or ~)"
                )
        _check_row_options(recipe, rows)
        get_source(rows).check_recipe(recipe)


def _check_row_options(recipe: Recipe, rows: RowsOptions) -> None:
    """Raise RecipeError for an option of `rows` that is invalid, conflicts with another or has no effect."""
    owners = len(list_owners(recipe, rows.name))
    bounds = rows.reward_range
    labels = {label.casefold() for label in rows.labels}
    centralized = recipe.strategy.name == "centralized"
    source = get_source(rows)
    sources = list_sources()
    for key, valid, fix in (
        (
            "files",
            not rows.source and rows.partition == "none",
            "cannot be combined with source or partition",
        ),
        ("files", len(rows.files) == owners, f"must be one file for each of {owners} agents"),
        ("files", not centralized, "strategy 'centralized' needs the same rows on all agents"),
        ("partition", not centralized, "strategy 'centralized' needs the same rows on all agents"),
        ("partition_by", rows.partition in ("dirichlet", "column"), "needs partition dirichlet or column"),
        ("concentration", rows.partition == "dirichlet", "needs partition dirichlet"),
        (
            "labels",
            len(labels) == len(rows.labels) <= MAX_LABELS,
            f"must be at most {MAX_LABELS} distinct labels",
        ),
        (
            "description",
            len(rows.description) <= MAX_DESCRIPTION and rows.description.isprintable(),
            f"must be one line of at most {MAX_DESCRIPTION} characters",
        ),
        (
            "examples",
            len(rows.examples) <= MAX_EXAMPLES
            and all(text.strip() and len(text) <= MAX_EXAMPLE_LENGTH for text in rows.examples),
            f"must be at most {MAX_EXAMPLES} requests of 1 to {MAX_EXAMPLE_LENGTH} characters",
        ),
        ("labels", rows.levels == "auto", "needs levels auto"),
        ("reward_range", len(bounds) == 2 and bounds[0] < bounds[1], "must be [low, high] with low < high"),
        ("reward_range", rows.metric == "reward", "needs metric reward"),
        *((key, False, f"does not apply to {source.noun}") for key in source.unused_options),
        *(
            (key, key in source.own_options, f"needs {', or '.join(sorted(nouns))}")
            for key in dict.fromkeys(key for one in sources for key in one.own_options)
            for nouns in [{one.noun for one in sources if key in one.own_options}]
        ),
        *source.list_constraints(rows),
    ):
        if not valid and not is_unset(rows, key):
            public = f"tasks.rows.{key}: {fix}"  # the value may be that of a device's owner
            raise RecipeError(f"tasks.rows.{key} = {getattr(rows, key)!r:.200}: {fix}", public)
    try:
        if rows.template:
            template = parse_template(rows.template)
            fields = source.template_fields
            if fields and (template.fields != fields or not all(template.literals[1:-1])):
                order = ", a separator, then ".join(f"{{{field}}}" for field in fields)
                raise DataError(f"the template of {source.noun} must have {order}")
    except DataError as error:
        raise RecipeError(f"tasks.rows: {error}") from None


def _check_supervision(recipe: Recipe) -> None:
    """Raise RecipeError if the supervised loss lacks rows with target answers, or its options have no effect.

    Under `centralized`, it and any learning rate schedule are rejected.
    """
    options = recipe.learner
    metrics = {rows.metric for rows in recipe.tasks.rows}
    if not isinstance(options, GRPOOptions):
        return
    if recipe.strategy.name == "centralized" and (options.supervised or options.schedule != "constant"):
        raise RecipeError("strategy 'centralized' needs learner.supervised=0 and learner.schedule=constant")
    has_tools = any(rows.has_tools for rows in recipe.tasks.rows)  # their source checks for demonstrations
    lacks_targets = not metrics or (metrics & {"python", "reward"} and not has_tools)
    if options.supervised and (lacks_targets or recipe.tasks.turns):
        raise RecipeError(
            f"learner.supervised = {options.supervised}: needs tasks.rows whose answers are completions (any metric "
            "but python and reward), and tasks.turns=0"
        )
    if options.adjust_logits and not (options.supervised and all(rows.labels for rows in recipe.tasks.rows)):
        raise RecipeError(
            "learner.adjust_logits = true: needs learner.supervised above 0, and tasks.rows.labels"
        )
    if not options.supervised and options.supervised_weight != GRPOOptions().supervised_weight:
        raise RecipeError(
            f"learner.supervised_weight = {options.supervised_weight}: needs learner.supervised above 0"
        )


def _load_rows(recipe: Recipe, options: RowsOptions) -> None:
    """Read and partition a skill's data and load its reward functions, so that faults show before the run."""
    rows = localize_rows(options)
    progress = partial(print, file=sys.stderr)
    if rows.metric == "reward" and not build_row_skill(recipe, options).has_rewards:
        raise SkillError(f"rows of {rows.name!r}: metric reward needs reward functions in rewards")
    if len(rows.reward_weights) not in (0, len(rows.rewards)):
        raise SkillError(f"rows of {rows.name!r}: reward_weights must have one weight per reward function")
    for agent in list_owners(recipe, rows.name)[: len(rows.files) or 1]:
        skill = build_row_skill(recipe, options, agent)
        for data in (skill.load_rows(progress), skill.load_test(progress)):
            if data is not None and data.examples.conversational and recipe.tasks.prompt != "chat":
                raise SkillError(f"rows of {rows.name!r} are lists of messages; set tasks.prompt=chat")
        if not skill.is_protected:  # the public rows of a plan need no unit; see `check_units`
            _ = skill.rows_by_level
        if recipe.selfplay.name == "votes":
            skill.count_unlabelled()
        if skill.rewards is not None:
            skill.rewards.load()


def check_tasks(recipe: Recipe) -> None:
    """Load the recipe's data and reward functions; check that held-out tasks exist and suit the model and prompts.

    Raises
    ------
    RecipeError
        Names the field and its constraint.
    SkillError
        The data or a reward function is unusable, or a skill has too few held-out tasks.
    """
    for options in recipe.tasks.rows:
        _load_rows(recipe, options)
    tasks = held_out_tasks(recipe)
    _check_form(recipe)
    turns = recipe.tasks.turns
    if turns and all(len(recipe.skills_of(agent)) == 1 for agent in range(recipe.agents)):
        raise RecipeError(f"tasks.turns = {turns}: must be 0 when every agent has a single skill")
    model = registry.get_model_spec(recipe.model.name)
    field = f"model.name = {recipe.model.name!r}"
    rows = [skill for skill in map(get_skill, recipe.tasks.skills) if isinstance(skill, PromptAnswer)]
    if model.can_read is not None:
        for task in (*tasks, *(task for skill in rows for task in skill.tasks)):
            if not model.can_read(task.prompt):
                problem = f"{field}: cannot tokenize the tasks of skill {task.skill!r}"
                raise LocalRecipeError(
                    f"{problem}, such as {task.prompt[-40:]!r}; use a pretrained model, such as smollm2",
                    problem,
                )
    if rows and not model.pretrained and isinstance(recipe.selfplay, SelfPlayOptions | PromptsOptions):
        raise RecipeError(f"{field}: cannot propose rows; name a pretrained model, or set selfplay=none")


def _check_form(recipe: Recipe) -> None:
    """Check that chat prompts have chat skills and a pretrained model, and that plain ones set no chat options."""
    tasks = recipe.tasks
    if tasks.prompt != "chat":
        for name, value in (
            ("system", tasks.system),
            ("thinking", tasks.thinking),
            ("tool_format", tasks.tool_format),
        ):
            if value != type(tasks).model_fields[name].default:
                raise RecipeError(f"tasks.{name} = {value!r}: has no effect unless tasks.prompt is 'chat'")
        return
    if not registry.get_model_spec(recipe.model.name).pretrained:
        raise RecipeError(f"tasks.prompt = 'chat': must be 'few_shot' for model.name = {recipe.model.name!r}")
    for name in (*tasks.skills, *tasks.unseen, *(level.partition(":")[0] for level in tasks.harder)):
        if not isinstance(get_skill(name), ChatSkill):
            raise RecipeError(
                f"tasks.prompt = 'chat': must be 'few_shot' for skill {name!r}, which has no chat format"
            )
