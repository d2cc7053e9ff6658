"""The source of `symphony train --tools FILE` without rows."""

from __future__ import annotations

import json
import logging
import math
import random
import zlib
from collections.abc import Iterable, Sequence
from functools import partial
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
from symphony_fl.learning.skills.datasets.row_sets import RowSet
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.learning.tasks.task_sampler import held_out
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
from symphony_fl.sources.tools.offers import OFFERED
from symphony_fl.sources.tools.skill import INCOMPLETE, UNSERVED, ToolSkill
from symphony_fl.sources.tools.starter.adapter import STARTER_KINDS, StarterAdapter, count_steps
from symphony_fl.sources.tools.starter.location import STARTER, WRITER
from symphony_fl.sources.tools.weakness import Weakness
from symphony_fl.tools.retrieval import MAX_SHOWN, RETRIEVED
from symphony_fl.training.adjustments.targets import SAMPLING_OPTIONS, SELECTORS
from symphony_fl.training.choices import Choice, ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.rl.grpo import GRPO, TaskProposer
    from symphony_fl.sources.tools.writing import Writer
    from symphony_fl.tools.formats import ToolFormat
    from symphony_fl.training.duration import Costs

logger = logging.getLogger(__name__)

REQUEST_TOKENS = 30  # of a dialogue's messages
CALL_TOKENS = 40  # of its calls
DISTINCT_TOKENS = 5  # that each further episode of a group adds
WRITER_TOKENS = 120  # that the writer reads and writes for a dialogue
MAX_ROUND_FACTOR = 2  # for a large catalogue
TOOLS_PER_RUN = 16  # that the default rounds suit
MIN_STEP_DIALOGUES = 4  # of an agent with a share of the tools
PREVIEWED = 8  # dialogues per tool
MAX_PREVIEWED = 200
PREVIEW_BATCH = 48


class Tools(Environments):
    """Tools without tasks or rewards. A model plays the user who asks for sampled calls."""

    name = "tools"
    noun = "tools without rows (kind: tools)"
    skill = ToolSkill
    proposers = (RequestsOptions,)
    own_options = (
        *(one for one in Environments.own_options if one not in ("env", "generated_tasks")),
        "writer",
        "cells",
        "checks",
        "questions",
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
    min_steps = 0
    agents = 1
    rounds = 10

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
        if not plan.given.get("checks", True):
            check_count(skill.load_toolkit())
        values: Values = choose_limits(
            plan.model, tool_format, toolsets, skill.load_rows().examples, thinking=False
        )
        if plan.on_devices:
            values["cells"] = "invented"
        if plan.given.get("levels") != "none":
            values["kinds"] = [UNSERVED, INCOMPLETE, *skill.tool_names][:MAX_KINDS]
        return {"rows": [values | {"checks": True} | _choose_start(plan, tool_format) | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        choices = select_parts("tools", "requests", "order")
        learner = plan.recipe.learner
        targets = getattr(learner, "supervised", 0)
        sampling = {f"learner.{name}" for name in (*SAMPLING_OPTIONS, "prompts", "kl", "supervise")}
        is_asked = plan.keys & sampling or any(key.startswith(SELECTORS) for key in plan.keys)
        if learner.prompts and (is_asked or ("learner.supervised" in plan.keys and not targets)):
            choices += select_parts("tools", "solver")
            if targets or "learner.supervised" not in plan.keys:
                choices += select_parts("tools", "balance")
            if getattr(plan.recipe.reward, "use", "") == "curriculum":
                choices += select_parts("tools", "weak_tools")
        else:
            choices += select_parts("tools", "unsampled")
        if not plan.recipe.tasks.rows[0].test:
            choices += select_parts("tools", "held_out")
        if not plan.recipe.open_ended:
            choices += select_parts("text", "decay")
        skill = _build_skill(plan.recipe)
        if skill.own_tools != skill.tool_names and "learner.supervised" not in plan.keys:
            choices += _share_step(ExplainedValues(choices)["learner"], plan.recipe.agents)
        factor = min(MAX_ROUND_FACTOR, len(skill.own_tools) / TOOLS_PER_RUN)
        if factor > 1:
            choices.append(
                Choice("rounds", math.ceil(factor * self.rounds), "More tools need more dialogues.")
            )
        return ExplainedValues(choices)

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        lines = self.describe_tools(plan, recipe)
        if recipe.rounds and (writer := _find_writer(recipe)):
            lines.append(
                f"{'writer':<10} {'trained once for this model' if writer.is_missing() else 'ready'}"
            )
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
        yield (
            "partition",
            rows.partition == "iid",
            "must be iid (a share of the tools for each agent) or none",
        )
        for key in ("prompt", "answer", "config"):
            yield key, rows.test or rows.questions, "describes the rows of --test or --examples; name some"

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
        play = cast(RequestsOptions, recipe.selfplay)
        if play.weight and recipe.tasks.rows[0].writer != "self":
            raise RecipeError("selfplay.weight: has no effect unless the writer is self")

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
        if rows.questions:
            _describe_rows(rows.questions, cast(ToolSkill, skill).read_examples(), report)
        elif not cast(RequestsOptions, recipe.selfplay).fraction:
            raise SkillError("selfplay.fraction = 0: leaves nothing to train on; name a file with --examples")
        if (test := skill.load_test()) is not None:
            _describe_rows(skill.test, test, report)
        elif recipe.rounds:
            report("note: the score is on written dialogues; --test names real ones")

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> EnvironmentSkill:
        return super().build_skill(
            recipe,
            rows,
            **fields,
            invents_cells=rows.cells == "invented",
            checks=rows.checks,
            play=recipe.selfplay if isinstance(recipe.selfplay, RequestsOptions) else RequestsOptions(),
            questions=rows.questions,
            writer=rows.writer,
            load_writer=partial(_load_writer, recipe),
        )

    def write_preview(self, recipe: Recipe, report: Report) -> str:
        from symphony_fl.build.learners import recipe_policy
        from symphony_fl.sources.tools.examples import format_example

        skill = _build_skill(recipe)
        kinds = (skill.tool_names * PREVIEWED)[: max(MAX_PREVIEWED, len(skill.tool_names))]
        kinds += [UNSERVED] * round(skill.play.unserved * len(kinds))
        writer = skill.load_writer(recipe_policy(recipe))
        rng = random.Random(recipe.seed)
        lines = []
        for start in range(0, len(kinds), PREVIEW_BATCH):
            report(f"writing dialogue {start + 1} of {len(kinds)} ...")
            written = skill.compose_dialogues(writer, kinds[start : start + PREVIEW_BATCH], rng)
            lines += [
                json.dumps(row, ensure_ascii=False)
                for one in written
                if (row := format_example(one.dialogue))
            ]
        return "".join(f"{line}\n" for line in lines)

    def get_learner(self) -> type[GRPO]:
        from symphony_fl.sources.tools.proposer import DialogueLearner

        return DialogueLearner

    def choose_shares(self, recipe: Recipe, skills: Sequence[Any]) -> tuple[float, float]:
        return 1.0, 1.0

    def build_proposer(self, context: ProposerContext) -> TaskProposer:
        from symphony_fl.sources.tools.proposer import DialogueProposer
        from symphony_fl.sources.tools.writer_training import WriterTrainer

        recipe = context.recipe
        play = cast(RequestsOptions, recipe.selfplay)
        sampler = None
        if recipe.learner.prompts:
            sampler = recipe_sampler(recipe, context.agent, context.memory, context.seed, context.shared)
        # A run from an earlier one writes other dialogues.
        start = (
            zlib.crc32(context.start.tobytes()) if recipe.adapter.start and context.start is not None else ""
        )
        return DialogueProposer(
            context.skills[0],
            sampler,
            held_out(recipe.tasks.skills, recipe.tasks.held_out, recipe.tasks.held_out_seed),
            recipe.learner.steps,
            _count_tasks(recipe),
            WriterTrainer(play.group, play.weight) if play.weight else None,
            Weakness(context.skills[0].tool_names),
            f"{context.seed}{start}",
        )

    def adjust_costs(self, recipe: Recipe, costs: Costs) -> Costs:
        skill = _build_skill(recipe)
        shown = len(skill.tool_names) if len(skill.tool_names) <= MAX_SHOWN or not skill.checks else RETRIEVED
        offered = len(skill.own_tools) if len(skill.own_tools) <= MAX_SHOWN else OFFERED
        offers = 1 if len(skill.own_tools) <= MAX_SHOWN else recipe.learner.steps
        is_held = recipe.selfplay.name == "requests" and not recipe.learner.prompts
        return costs._replace(
            prefix=costs.prefix * offered / shown,
            held_prefixes=offers if is_held else 0,
            prompt=REQUEST_TOKENS + CALL_TOKENS,
            completion=DISTINCT_TOKENS,
            longest=CALL_TOKENS,
        )

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        once = super().estimate_proposer(recipe, costs)[0]
        writing = costs._replace(prefix=0, prompt=WRITER_TOKENS, completion=0)
        if recipe.rounds and (writer := _find_writer(recipe)):
            once += writer.estimate_seconds(writing._replace(prompt=REQUEST_TOKENS))
        return once, writing.sample(recipe.learner.steps * _count_tasks(recipe))


TOOLS = Tools()


def _build_skill(recipe: Recipe) -> ToolSkill:
    return cast(ToolSkill, build_row_skill(recipe, recipe.tasks.rows[0]))


def _share_step(learner: Values, agents: int) -> list[Choice]:
    """Divide one learner's step among agents that divide its tools, so that the run takes about as long."""
    whole = learner["supervised"]
    share = max(MIN_STEP_DIALOGUES, math.ceil(whole / agents))
    return [
        Choice(
            "learner.supervised", share, "An agent with a share of the tools needs a share of the dialogues."
        ),
        Choice(
            "learner.learning_rate",
            learner["learning_rate"] * math.sqrt(whole / share),
            "The mean of the agents' steps is shorter than one step on all their dialogues.",
        ),
    ]


def _choose_start(plan: PlanContext, tool_format: ToolFormat) -> Values:
    """Return the options of `tasks.rows` that select the starter, unless the run has another start."""
    adapter = plan.recipe.adapter
    wanted = plan.given.get("warm_start_tools", STARTER)
    if (
        wanted != STARTER
        or plan.given.get("warm_start") == 0
        or adapter.start
        or adapter.kind not in STARTER_KINDS
    ):
        return choose_warm_start(plan, tool_format)
    return {"warm_start": count_steps(plan.recipe.model.name), "warm_start_tools": STARTER}


def _find_writer(recipe: Recipe) -> StarterAdapter | None:
    """Return the adapter that plays the user, if the run's own model does and is trained for that."""
    steps = getattr(recipe.selfplay, "bootstrap", 0)
    is_own = localize_rows(recipe.tasks.rows[0]).writer == "self"
    can_hold = recipe.adapter.kind in STARTER_KINDS
    return StarterAdapter(recipe, steps, WRITER) if steps and is_own and can_hold else None


def _load_writer(recipe: Recipe, policy: Policy, *, is_local: bool = False) -> Writer:
    """Return the run's writer. With `is_local`, the base model replaces another one, which might not repeat itself."""
    from symphony_fl.learning.selfplay.chat_writer import ChatWriter
    from symphony_fl.sources.tools.writing import Writer

    policy = policy.lora
    name = localize_rows(recipe.tasks.rows[0]).writer
    if name not in ("", "self") and not is_local:
        return Writer(
            policy, None, ChatWriter(name, WRITER_KEY_VARIABLE, recipe.model.device, recipe.model.dtype)
        )
    if (adapter := _find_writer(recipe)) is None:
        return Writer(policy, None)
    with policy.holding(policy.get()):  # a missing adapter is trained in the policy
        return Writer(policy, adapter.load(policy, logger.warning))


def _describe_rows(path: str, rows: RowSet, report: Report) -> None:
    declined = sum(not find_calls(one.answers[0]) for one in rows.examples)
    for line in (
        *rows.examples.report(),
        f"{len(rows.examples):,} requests, {declined:,} of them without a call",
    ):
        report(f"{Path(path).name}: {line}")


def _count_tasks(recipe: Recipe) -> int:
    """Return the tasks of a step. If all targets are taught, they include GRPO's prompts."""
    learner = recipe.learner
    targets: int = getattr(learner, "supervised", 0)
    if getattr(learner, "supervise", "") == "unsolved":
        return learner.prompts + targets
    return max(learner.prompts, targets)
