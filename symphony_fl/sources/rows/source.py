"""The kind of source for tables and hub datasets."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.build.sources import PlanContext, ProposerContext, Report, Source, Values
from symphony_fl.config.learning import PromptsOptions, VotesOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.data.tables import DataError
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.task_sampler import TaskSampler
from symphony_fl.sources.documents.corpus import has_prose_files
from symphony_fl.sources.rows import baselines, inheritance
from symphony_fl.sources.rows.label_counts import LabelCounts
from symphony_fl.training.choices import Choice, ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import TaskProposer
    from symphony_fl.sources.rows.inference import DataProfile
    from symphony_fl.training.duration import Costs

STRUCTURED_METRICS = ("json", "tool_calls", "set")


class Rows(Source):
    """Rows of a table. Data that no other kind detects is of this kind."""

    name = "rows"
    noun = "rows of a table"
    proposers = (VotesOptions, PromptsOptions)
    own_options = ("label_map",)

    @property
    def selector(self) -> Values:
        return {}

    def prepare_options(self, options: Values, earlier: RowsOptions | None) -> Values:
        if options.get("prompt") and options.get("template"):
            raise LocalRecipeError("give either a prompt column or a template, not both")
        return options | (inheritance.inherit_columns(earlier, options) if earlier else {})

    def read(self, rows: RowsOptions, earlier: RowsOptions | None, report: Report) -> DataProfile:
        from symphony_fl.sources.rows.inference import profile_data  # loads torch

        for path in rows.files or [rows.source]:
            with suppress(DataError):  # too many files to be documents
                if has_prose_files(path):
                    fix = "to train on its plain text instead, add --documents"
                    report(f"{Path(path).name}: read as a dataset; {fix}")
        try:
            profile = profile_data(rows, report)
        except DataError as error:
            hint = ". For unlabelled text, add --documents" if "found no " in str(error) else ""
            raise LocalRecipeError(f"{error}{hint}") from None
        return inheritance.inherit_labels(earlier, profile) if earlier and earlier.labels else profile

    def infer_tasks(self, plan: PlanContext) -> Values:
        from symphony_fl.sources.rows.inference import infer_row_options

        if plan.profile.first.conversational and not plan.chat:
            raise LocalRecipeError("the rows are lists of messages, which need a model with a chat template")
        options = infer_row_options(plan.profile, plan.given, plan.model.tokenizer, chat=plan.chat)
        if plan.earlier and "tasks.rows.template" not in plan.keys:
            options = inheritance.inherit_template(plan.earlier, options, plan.profile)
        thinks = plan.chat and plan.profile.has_reasoning and not options.get("rewards")
        tasks = {"rows": [options], "system": plan.profile.system if plan.chat else "", "thinking": thinks}
        return tasks | _choose_tool_format(plan, options, thinks)

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        rows = general["tasks"]["rows"][0]
        profile = plan.profile
        votes = rows.get("unlabelled") or (rows.get("labels") and profile.unanswered >= profile.answered)
        choices = select_parts("labels", "votes") if votes else []
        targets = general["learner"].get("supervised", 0)
        if targets and rows.get("labels"):
            proposes = bool(votes) or plan.recipe.selfplay.name != "none"
            choices += _choose_label_defaults(plan, rows, targets, proposes=proposes)
        elif targets and rows["metric"] in STRUCTURED_METRICS and not profile.has_reasoning:
            choices += select_parts("json", "schema")
            if rows["metric"] == "json":
                choices += select_parts("json", "fields")
        return ExplainedValues(choices)

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        from symphony_fl.sources.rows.inference import describe_data

        rows = recipe.tasks.rows[0]
        profile = plan.profile
        if recipe.privacy.epsilon and not rows.test:  # made-up rows have no counts worth showing
            profile = replace(profile, counts=LabelCounts())
        inherited = inheritance.describe_inheritance(plan.earlier, rows, plan.profile) if plan.earlier else []
        return describe_data(profile, rows) + inherited

    def check_privacy(self, recipe: Recipe) -> None:
        pass

    def check_proposer(self, recipe: Recipe) -> None:
        options = recipe.selfplay
        metrics = {rows.metric for rows in recipe.tasks.rows}
        assert isinstance(options, VotesOptions | PromptsOptions)
        named = f"selfplay = {options.name!r}"
        votes = options.name == "votes"
        if "reward" in metrics if votes else metrics != {"reward"}:
            raise RecipeError(
                f"{named}: every skill needs {'rows with answers' if votes else 'metric reward'}"
            )
        if options.fraction * max(recipe.learner.prompts, getattr(recipe.learner, "supervised", 0)) < 1:
            raise RecipeError(
                f"selfplay.fraction = {options.fraction}: is less than one row of a step; raise learner.prompts"
            )
        if "python" in metrics:
            raise RecipeError(f"{named}: cannot compare programs by votes; set selfplay=none")
        if (warmup := getattr(options, "warmup", -1)) >= recipe.rounds and not recipe.open_ended:
            raise RecipeError(f"selfplay.warmup = {warmup}: must be less than the {recipe.rounds} rounds")

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: PromptAnswer, report: Report) -> None:
        if isinstance(recipe.selfplay, VotesOptions):
            report_unlabelled(skill.list_parts(), report)

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> PromptAnswer:
        return self.skill(**fields, label_map=tuple(rows.label_map))

    def score_baselines(self, skill: PromptAnswer, tasks: Sequence[Any]) -> dict[str, float]:
        if not skill.labels or skill.metric == "reward":
            return {}
        return baselines.score_baselines(skill, tasks)

    def choose_shares(self, recipe: Recipe, skills: Sequence[PromptAnswer]) -> tuple[float, float]:
        if isinstance(options := recipe.selfplay, PromptsOptions):
            return options.fraction, 0.0
        assert isinstance(options, VotesOptions)  # a few unlabelled rows must not displace many labelled ones
        unlabelled = sum(skill.count_unlabelled() for skill in skills)
        share = min(options.fraction, unlabelled / (unlabelled + sum(len(one.own_rows) for one in skills)))
        return share, share

    def build_proposer(self, context: ProposerContext) -> TaskProposer | None:
        from symphony_fl.sources.rows.prompts import PromptProposer
        from symphony_fl.sources.rows.votes import VoteProposer

        play = context.recipe.selfplay
        skills = context.skills
        seed = context.seed
        if not (wanted := max(context.prompts, context.targets)):
            return None
        if isinstance(play, PromptsOptions):
            return PromptProposer(
                TaskSampler([one.name for one in skills], seed), wanted, play.examples, seed
            )
        assert isinstance(play, VotesOptions)
        return VoteProposer(skills, play.pool, wanted, play.confidence, play.balance, play.warmup, seed)

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        play = recipe.selfplay
        learner = recipe.learner
        labels = len(recipe.tasks.rows[0].labels)
        if isinstance(play, PromptsOptions):
            shown = learner.steps * learner.prompts * play.examples
            return 0.0, costs.prompt * (costs.step + costs.token * shown)
        assert isinstance(play, VotesOptions)
        scoring = costs.token * play.pool * (costs.prompt + labels)
        return 0.0, scoring if labels else costs.sample(play.pool, learner.samples)


ROWS = Rows()


def _choose_label_defaults(plan: PlanContext, rows: Values, targets: int, *, proposes: bool) -> list[Choice]:
    """Return the parts of the preset for labels, given the general number of `targets` in a step."""
    from symphony_fl.config.rows import MAX_LISTED_LABELS

    choices = select_parts("labels", "targets")
    if plan.on_devices or rows.get("files") or rows["partition"] in ("dirichlet", "column"):
        choices += select_parts("labels", "uneven")
    if len(rows["labels"]) > MAX_LISTED_LABELS and not proposes:
        choices += select_parts("labels", "many")
        choices.append(choices[-1]._replace(key="learner.supervised", value=2 * targets))
    return choices


def _choose_tool_format(plan: PlanContext, options: Values, thinks: bool) -> Values:
    """Return the `tasks` values for rows with tools in the format of the model's episodes, unless text is wanted."""
    from symphony_fl.tools.formats import choose_tool_format

    layout = plan.profile.first.columns.layout
    is_given = "tasks.tool_format" in plan.keys
    asked = plan.recipe.tasks.tool_format
    is_wanted = asked != "text" or not (is_given or plan.recipe.adapter.start)
    if not (is_wanted and plan.chat and layout and layout.tools):
        return {}
    tool_format = choose_tool_format(plan.model.tokenizer, thinks)
    name = "native" if tool_format.is_native else "short"
    if is_given and asked != name:
        has = "its own" if tool_format.is_native else "no"
        raise LocalRecipeError(
            f"tasks.tool_format={asked}: the template of {plan.model.name} has {has} format for tools; use {name}"
        )
    answers = [example.answers[0] for example in plan.profile.sample[:200] if example.answers]
    longest = max((len(tool_format.encode_target(answer) or ()) for answer in answers), default=0)
    limit = plan.given.get("max_new_tokens") or max(options["max_new_tokens"], longest + longest // 4)
    return {"tool_format": name, "rows": [options | {"max_new_tokens": limit}]}


def report_unlabelled(parts: Sequence[PromptAnswer], report: Report) -> None:
    """Report a skill's number of unlabelled rows, and warn if it has none. `parts` are its instances, one per agent."""
    skill = parts[0]
    total = sum(part.count_unlabelled() for part in parts)
    if skill.unlabelled:
        examples = skill.own_unlabelled[-1][0].examples
        name = Path(skill.unlabelled).name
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
