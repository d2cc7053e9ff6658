"""The source of `symphony train --tools FILE` without rows."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.local_data import localize_rows
from symphony_fl.build.samplers import recipe_sampler
from symphony_fl.build.sources import PlanContext, ProposerContext, Report, Values
from symphony_fl.config.learning import RequestsOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import WRITER_KEY_VARIABLE, RowsOptions
from symphony_fl.data.names import list_names
from symphony_fl.errors import printable
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.learning.tasks.task_sampler import held_out
from symphony_fl.sources.tools.decoys import MAX_DECOYS
from symphony_fl.sources.tools.drafts import INCOMPLETE, UNSERVED
from symphony_fl.sources.tools.environments.limits import choose_limits
from symphony_fl.sources.tools.environments.skill import EnvironmentSkill
from symphony_fl.sources.tools.environments.source import (
    Environments,
    check_count,
    check_servers,
    choose_warm_start,
    load_format,
)
from symphony_fl.sources.tools.environments.tasks import MAX_KINDS
from symphony_fl.sources.tools.skill import ToolSkill
from symphony_fl.sources.tools.starter.adapter import STARTER, count_steps
from symphony_fl.training.choices import ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import TaskProposer
    from symphony_fl.tools.formats import ToolFormat
    from symphony_fl.training.duration import Costs

REQUEST_TOKENS = 14
CALL_TOKENS = 32
DISTINCT_TOKENS = 5  # that each further episode of a group adds
WRITER_TOKENS = 220  # of the writer's examples


class Tools(Environments):
    """Tools without tasks or rewards. The model writes requests for sampled calls, and a program judges."""

    name = "tools"
    noun = "tools without rows (kind: tools)"
    skill = ToolSkill
    proposers = (RequestsOptions,)
    own_options = (
        *(one for one in Environments.own_options if one not in ("env", "generated_tasks")),
        "writer",
        "cells",
        "checks",
    )
    unused_options = (
        *Environments.unused_options,
        "source",
        "files",
        "split",
        "template",
        "rewards",
        "public",
    )
    exported_options = (*Environments.exported_options, "checks")
    selfplay = "requests"
    is_generated = True
    can_validate = False
    suits_whitening = True
    layer_share = 0.65  # the last third alone often fails to tell similar tools apart
    min_steps = 24

    def detect(self, paths: Sequence[str], options: Values) -> bool:
        return bool(options.get("tools")) and not (paths or options.get("env"))

    def prepare_options(self, options: Values, earlier: RowsOptions | None) -> Values:
        if options.get("rewards"):
            raise LocalRecipeError(
                "--reward: also name the rows with the tasks; without rows, a program judges calls"
            )
        return {"metric": "tool_calls", "writer": "self"} | options | self.selector

    def infer_tasks(self, plan: PlanContext) -> Values:
        tool_format = load_format(plan)
        skill = _build_skill(plan.recipe)
        try:
            toolsets = skill.load_toolkit().signatures.values()
        except SkillError as error:
            raise LocalRecipeError(str(error)) from None
        if not plan.given.get("checks", not plan.recipe.rounds):
            check_count(skill.load_toolkit())
        values: Values = choose_limits(
            plan.model, tool_format, toolsets, skill.load_rows().examples, thinking=False
        )
        if plan.on_devices:
            values["cells"] = "invented"
        if plan.given.get("levels") != "none":
            values["kinds"] = [UNSERVED, INCOMPLETE, *skill.tool_names][:MAX_KINDS]
        if not plan.recipe.rounds:  # self-play has been tuned and measured without the starter and the checks
            values["checks"] = True
        return {"rows": [values | _choose_start(plan, tool_format) | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        choices = select_parts("tools", "requests", "interpolation", "order")
        if plan.recipe.learner.prompts:
            choices += select_parts("tools", "solver")
        declines_targets = "learner.supervised" in plan.keys and not getattr(
            plan.recipe.learner, "supervised", 0
        )
        if plan.recipe.learner.prompts and not declines_targets:
            choices += select_parts("tools", "balance")
        if plan.recipe.learner.prompts and getattr(plan.recipe.reward, "use", "") == "curriculum":
            choices += select_parts("tools", "weak_tools")
        if not plan.recipe.tasks.rows[0].test:
            choices += select_parts("tools", "held_out")
        if not plan.recipe.open_ended:
            choices += select_parts("text", "decay")
        return ExplainedValues(choices)

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        lines = self.describe_tools(plan, recipe)
        skill = _build_skill(recipe)
        if skill.own_tools != skill.tool_names:
            lines += [
                f"agent {one.agent:<4} {printable(list_names(one.own_tools), 400)}"
                for one in skill.list_parts()
            ]
        return lines

    def list_constraints(self, rows: RowsOptions) -> Iterable[tuple[str, object, str]]:
        yield from super().list_constraints(rows)
        yield (
            "kind",
            rows.metric == "tool_calls" and rows.episodes == "auto",
            "needs metric tool_calls, episodes auto",
        )
        yield "partition", rows.partition == "iid", "must be iid (half of the tools for each agent) or none"
        for key in ("prompt", "answer", "config"):
            yield key, rows.test, "describes the test rows; name them with --test"

    def check_recipe(self, recipe: Recipe) -> None:
        super().check_recipe(recipe)
        for key, value in (
            ("tasks.thinking", recipe.tasks.thinking),
            ("tasks.validation", recipe.tasks.validation),
            ("memory.replay", getattr(recipe.memory, "replay", 0)),
            ("reward.probes", getattr(recipe.reward, "probes", 0)),
            ("learner.explore", getattr(recipe.learner, "explore", 0)),
        ):
            if value:
                raise RecipeError(f"{key} = {value}: does not apply to {self.noun}; remove it")
        given = recipe.selfplay.model_dump(exclude_defaults=True)
        changed = given.keys() & {"group", "weight"}
        if "weight" in changed and not recipe.learner.prompts:
            raise RecipeError(
                "selfplay.weight: has no effect with learner.prompts=0, where the base model writes"
            )
        has_targets = getattr(recipe.learner, "supervised", 0)
        if given.get("reply_kl") and not has_targets:
            raise RecipeError(
                "selfplay.reply_kl: has no effect with learner.supervised=0; remove one of them"
            )
        if changed and recipe.tasks.rows[0].writer != "self":
            raise RecipeError(f"selfplay.{min(changed)}: has no effect unless the writer is self")

    def check_privacy(self, recipe: Recipe) -> None:
        raise RecipeError("--epsilon and --audit: concern rows, but this run writes its own requests")

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: EnvironmentSkill, report: Report) -> None:
        from symphony_fl.learning.chat_endpoint import ChatEndpoint, EndpointError

        if rows.source or rows.env or rows.rewards:
            raise SkillError(f"{rows.name}: this run needs only --tools; remove --data, --env and --reward")
        check_servers(skill, report)
        if "://" in rows.writer:
            try:
                ChatEndpoint(rows.writer, WRITER_KEY_VARIABLE)
            except EndpointError as error:
                raise SkillError(f"--writer: {error}") from None
            report(
                "note: the writer's endpoint receives the tools' descriptions and values from their results"
            )
        if (test := skill.load_test()) is None:
            if recipe.rounds:
                report("note: the score is on the model's own requests; --test names real ones")
            return
        declined = sum(not find_calls(one.answers[0]) for one in test.examples)
        for line in (
            *test.examples.report(),
            f"{len(test.examples):,} requests, {declined:,} of them without a call",
        ):
            report(f"{Path(skill.test).name}: {line}")

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> EnvironmentSkill:
        shares = recipe.selfplay.model_dump(include={"unserved", "incomplete"})
        return super().build_skill(
            recipe, rows, **fields, **shares, invents_cells=rows.cells == "invented", checks=rows.checks
        )

    def choose_shares(self, recipe: Recipe, skills: Sequence[Any]) -> tuple[float, float]:
        return 1.0, 1.0

    def build_proposer(self, context: ProposerContext) -> TaskProposer:
        from symphony_fl.learning.selfplay.chat_writer import ChatWriter
        from symphony_fl.sources.tools.proposer import RequestProposer

        recipe = context.recipe
        options = cast(RequestsOptions, recipe.selfplay)
        writer = localize_rows(recipe.tasks.rows[0]).writer
        return RequestProposer(
            context.skills[0],
            recipe_sampler(recipe, context.agent, context.memory, context.seed, context.shared),
            held_out(recipe.tasks.skills, recipe.tasks.held_out, recipe.tasks.held_out_seed),
            writer
            if writer in ("", "self")
            else ChatWriter(writer, WRITER_KEY_VARIABLE, recipe.model.device, recipe.model.dtype),
            _count_tasks(recipe),
            _count_unsampled(recipe),
            options.group,
            options.weight if recipe.learner.prompts else 0.0,  # without sampling, no GRPO loss is computed
            context.seed,
        )

    def adjust_costs(self, recipe: Recipe, costs: Costs) -> Costs:
        skill = _build_skill(recipe)
        return costs._replace(
            prefix=costs.prefix * min(1, (len(skill.own_tools) + MAX_DECOYS) / len(skill.tool_names)),
            prompt=REQUEST_TOKENS + CALL_TOKENS,
            completion=DISTINCT_TOKENS,
            longest=2 * CALL_TOKENS,
        )

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        from symphony_fl.sources.tools.proposer import TRAINED_GROUPS, count_drafts

        writing = costs._replace(
            prefix=WRITER_TOKENS, prompt=0, completion=REQUEST_TOKENS, longest=CALL_TOKENS
        )
        options = cast(RequestsOptions, recipe.selfplay)
        writer = recipe.tasks.rows[0].writer
        seconds = 0.0
        if writer == "self":
            drafts = count_drafts(_count_tasks(recipe))
            seconds = writing.sample(drafts, options.group)
            if options.weight and recipe.learner.prompts:
                seconds += writing.train(min(drafts, TRAINED_GROUPS), options.group)
        elif writer:
            seconds = writing.sample(_count_tasks(recipe))
        return super().estimate_proposer(recipe, costs)[0], seconds


TOOLS = Tools()


def _build_skill(recipe: Recipe) -> ToolSkill:
    return cast(ToolSkill, build_row_skill(recipe, recipe.tasks.rows[0]))


def _choose_start(plan: PlanContext, tool_format: ToolFormat) -> Values:
    """Return the options of `tasks.rows` that select the starter, by default only without rounds."""
    adapter = plan.recipe.adapter
    wanted = plan.given.get("warm_start_tools", "" if plan.recipe.rounds else STARTER)
    if wanted != STARTER or plan.given.get("warm_start") == 0 or adapter.start or adapter.kind != "lora":
        return choose_warm_start(plan, tool_format)
    return {"warm_start": count_steps(plan.recipe.model.name), "warm_start_tools": STARTER}


def _count_tasks(recipe: Recipe) -> int:
    """Return the tasks of a round. If all targets are taught, they include GRPO's prompts."""
    learner = recipe.learner
    targets: int = getattr(learner, "supervised", 0)
    if getattr(learner, "supervise", "") == "unsolved":
        return learner.steps * (learner.prompts + targets)
    return learner.steps * max(learner.prompts, targets)


def _count_unsampled(recipe: Recipe) -> int:
    """Return the tasks of a round that the solver learns only as targets."""
    learner = recipe.learner
    if getattr(learner, "supervise", "") == "unsolved":
        return 0
    return _count_tasks(recipe) - learner.steps * learner.prompts
