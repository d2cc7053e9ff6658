"""The inputs from which a private run is planned: its test rows or made-up ones, and a noisy count of its units."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.sources import Report, Values
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.tables import DataError, read_table
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.privacy.accounting import Cost, price_plan
from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.training.arguments import Arguments
from symphony_fl.training.made_up_rows import invent_rows
from symphony_fl.training.survey import Survey, count_units, survey_rows

COUNT_SHARE = 0.01  # of epsilon, for the number of units
SURVEY_SHARE = 0.25  # of epsilon, for the labels and lengths too
UNKNOWN_ANSWER_TOKENS = 128
_LOCATION = {"source", "files", "split", "config", "partition", "partition_by", "concentration"}


@contextmanager
def use_public_inputs(arguments: Arguments, report: Report) -> Iterator[tuple[Arguments, Values]]:
    """Yield arguments without the protected data, and the row options that restore it. Raises RecipeError."""
    asked = arguments.build_recipe()
    arguments.source.check_privacy(asked)
    rows = asked.tasks.rows[0]
    cost = _choose_cost(arguments, asked)
    units = asked.privacy.units
    with TemporaryDirectory(prefix="symphony-plan-") as folder:
        try:
            _check_inherited_columns(arguments, rows)
            skill = _build_reading_skill(arguments, asked)
            if rows.test:
                report(f"planning on the public rows of {Path(rows.test).name}")
                inputs = _locate_test(rows)
                units = units or _divide_units(count_units(skill, cost), arguments, asked)
            else:
                report("planning on made-up rows, from noisy counts of the protected ones")
                inputs, survey = _invent_inputs(arguments, asked, skill, cost, Path(folder))
                units = units or _divide_units(survey.units, arguments, asked)
        except (SkillError, DataError) as error:
            raise LocalRecipeError(str(error)) from None
        options = {key: value for key, value in arguments.options.items() if key not in _LOCATION}
        public = replace(
            arguments,
            request=replace(arguments.request, data=[inputs["source"]], agents=asked.agents),
            options=inputs | options | {"partition": "none"},
            overrides=[
                *arguments.overrides,
                f"privacy.units={units}",
                f"privacy.plan_epsilon={cost.epsilon}",
            ],
        )
        yield public, rows.model_dump(include=_LOCATION)


def _choose_cost(arguments: Arguments, asked: Recipe) -> Cost:
    """Return the part of the budget for the plan's counts. Raises LocalRecipeError if the user's is too small."""
    options = asked.privacy
    has_test = bool(asked.tasks.rows[0].test)
    share = COUNT_SHARE if has_test else SURVEY_SHARE  # the user's count may come from an earlier plan
    if "privacy.plan_epsilon" not in arguments.keys:
        return price_plan(float(f"{share * options.epsilon:.3g}"), options.delta)
    if not (options.plan_epsilon or (has_test and options.units)):
        raise LocalRecipeError(
            "privacy.plan_epsilon = 0: a plan that counts nothing needs --test and privacy.units"
        )
    return price_plan(options.plan_epsilon, options.delta)


def _check_inherited_columns(arguments: Arguments, rows: RowsOptions) -> None:
    """Raise DataError if only some rows have a column of the `--from` run, since the first would decide its use."""
    if (earlier := arguments.earlier) is None:
        return
    names = set() if arguments.options.get("answer") else {earlier.answer}
    if not (arguments.options.get("prompt") or arguments.options.get("template")):
        names.update(parse_template(earlier.template).fields if earlier.template else [earlier.prompt])
    table = read_table(rows.source or rows.files[0], split=rows.split, config=rows.config)
    names.intersection_update(table.column_names)
    for number, row in zip(table.numbers, table, strict=True):
        if missing := names - row.keys():
            raise DataError(
                f"{table.source}, {table.locate(number)}: lacks the column {min(missing)!r} of --from; add it, or name "
                "the columns with --prompt or --template, and --answer"
            )


def _build_reading_skill(arguments: Arguments, asked: Recipe) -> PromptAnswer:
    """Return a skill that reads the protected rows by the user's options, before a metric is chosen."""
    skill = replace(build_row_skill(asked, asked.tasks.rows[0]), canaries=0)
    if "metric" not in arguments.options and (skill.rewards or skill.runs_tools):
        return replace(skill, metric="reward")  # the rows may lack answers
    return skill


def _divide_units(total: int, arguments: Arguments, asked: Recipe) -> int:
    """Return one agent's units, to two digits. The file of a run on devices is that of one agent."""
    mean = total if arguments.request.on_devices else total / asked.places
    return math.ceil(float(f"{mean:.2g}"))


def _locate_test(rows: RowsOptions) -> Values:
    """Return the row options that read the test rows as the training data."""
    has_same_type = Path(rows.test).suffix == Path(rows.source or rows.files[0]).suffix
    return {"source": rows.test, "split": rows.test_split, "config": rows.config if has_same_type else ""}


def _invent_inputs(
    arguments: Arguments, asked: Recipe, skill: PromptAnswer, cost: Cost, folder: Path
) -> tuple[Values, Survey]:
    """Survey the rows, write made-up ones to `folder`, and return their row options with the survey."""
    from symphony_fl.learning.model.text_model import load_text_model  # loads torch

    model = load_text_model(asked.model.name, asked.model.revision)
    survey = survey_rows(skill, model.tokenizer, cost)
    earlier = arguments.earlier
    inherited = earlier.labels if earlier and earlier.answer == survey.header.answer else []
    survey = replace(survey, labels=list(skill.labels) or survey.labels or inherited)
    if "metric" in arguments.options:
        survey = replace(survey, style=survey.style._replace(metric=skill.metric))
    file = folder / "made_up.jsonl"
    rows = [skill.invent_cells() | row for row in invent_rows(survey, model.tokenizer)]
    file.write_text("\n".join(map(json.dumps, rows)), encoding="utf-8")
    inputs: Values = {"source": str(file)}
    if survey.labels or survey.style.has_options or not survey.header.answer:
        return inputs, survey
    if not (skill.runs_tools and skill.has_rewards):
        inputs["metric"] = survey.style.metric
    if not (skill.runs_tools or skill.rewards):
        # The rarest lengths are not released, so the limit needs a margin.
        limit = 2 * survey.longest_answer or UNKNOWN_ANSWER_TOKENS
        inputs["max_new_tokens"] = min(limit, (model.context or 2 * limit) // 2)
        inputs["multiline"] = True
    return inputs, survey
