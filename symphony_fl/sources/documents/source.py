"""The kind of source for unlabelled text."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from symphony_fl.build.components import install_sources
from symphony_fl.build.proposers import collect_proposer_settings
from symphony_fl.build.sources import PlanContext, ProposerContext, Report, Source, Values
from symphony_fl.config.learning import GroundedOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.learning.tasks.replay import ReplaySampler
from symphony_fl.sources.documents.corpus import holds_documents
from symphony_fl.sources.documents.skill import TEMPLATE, DocumentSkill
from symphony_fl.training.choices import ExplainedValues
from symphony_fl.training.presets import select_parts

if TYPE_CHECKING:
    from symphony_fl.learning.rl.grpo import GRPO, TaskProposer
    from symphony_fl.learning.selfplay.common_start import Teacher
    from symphony_fl.training.duration import Costs

SPAN_TOKENS = 24


class Documents(Source):
    """Documents. No default depends on their text, since devices receive the recipe."""

    name = "documents"
    noun = "documents (documents: true)"
    proposers = (GroundedOptions,)
    own_options = ("documents", "passage_words")
    unused_options = ("labels", "layout")
    template_fields = ("context", "question")
    can_validate = False
    rounds = 5  # an epoch of cloze questions gains nothing

    @property
    def selector(self) -> Values:
        return {"documents": True}

    def detect(self, paths: Sequence[str], options: Values) -> bool:
        test = options.get("test", "")
        documents = [path for path in paths if "documents" not in options and holds_documents(path, test)]
        if documents and (others := [path for path in paths if path not in documents]):
            problem = f"{documents[0]} holds documents, but {others[0]} is a table, empty or missing"
            raise LocalRecipeError(f"{problem}; fix it or add --documents")
        return bool(documents)

    def infer_tasks(self, plan: PlanContext) -> Values:
        template = TEMPLATE if plan.chat else f"{TEMPLATE}\nAnswer:"
        return {"rows": [{"metric": "f1", "max_new_tokens": SPAN_TOKENS, "template": template} | plan.given]}

    def choose_defaults(self, plan: PlanContext, general: Values) -> Values:
        from symphony_fl.training.facts import can_adapt, has_targets, uses_own_loop

        recipe = plan.recipe
        can_start = uses_own_loop(recipe) and can_adapt(recipe) and has_targets(general["tasks"])
        parts = ["cloze"]
        writes = getattr(recipe.selfplay, "passages", 0) > 0
        if can_start and ("selfplay" not in general or _restates_warm_start(plan)):
            parts.append("start")
            writes = False
        is_warm = "start" in parts or recipe.selfplay.name == "grounded"
        if is_warm:
            parts.append("warm")
        if general["learner"].get("supervised"):
            parts.append("sampling" if is_warm and not writes else "targets")
        return ExplainedValues(select_parts("documents", *parts))

    def describe(self, plan: PlanContext, recipe: Recipe) -> list[str]:
        return [f"documents  passages of up to {recipe.tasks.rows[0].passage_words} words, or one sentence"]

    def list_constraints(self, rows: RowsOptions) -> Iterable[tuple[str, object, str]]:
        has_answers = rows.test or not (rows.source or rows.files)
        yield "answer", has_answers, "documents have no answers; it needs test data"

    def check_proposer(self, recipe: Recipe) -> None:
        options = cast(GroundedOptions, recipe.selfplay)
        for field in ("most", "examples", *(() if options.checks else ("agreement",))):
            if getattr(options, field) != getattr(GroundedOptions(), field):
                raise RecipeError(
                    f"selfplay.{field}: has no effect with these 'grounded' settings; remove it"
                )

    def check_data(self, recipe: Recipe, rows: RowsOptions, skill: DocumentSkill, report: Report) -> None:
        for part in skill.list_parts()[: len(skill.files) or 1]:
            for line in part.describe_split():
                report(f"{Path(part.path).name}: {line}")

    def build_skill(self, recipe: Recipe, rows: RowsOptions, **fields: Any) -> DocumentSkill:
        fields["template"] = rows.template or TEMPLATE
        return DocumentSkill(passage_words=rows.passage_words, **fields)

    def build_proposer(self, context: ProposerContext) -> TaskProposer | None:
        from symphony_fl.sources.documents.grounded.learner import GroundedProposer

        if not (options := cast(GroundedOptions, context.recipe.selfplay)).passages:
            return None
        settings = collect_proposer_settings(context)
        if isinstance(settings["sampler"], ReplaySampler):  # stored questions have no passage column
            settings["sampler"] = settings["sampler"].fresh
        return GroundedProposer(**options.model_dump(include={"passages", "checks", "agreement"}), **settings)

    def build_warm_start(self, recipe: Recipe) -> Teacher | None:
        from symphony_fl.sources.documents.grounded.warm_start import WarmStart

        install_sources(recipe)
        options = cast(GroundedOptions, recipe.selfplay)
        skill = recipe.tasks.skills[0]
        steps = options.bootstrap
        batch = options.bootstrap_batch
        rate = options.bootstrap_rate
        return WarmStart(skill, steps, batch, recipe.seed, rate) if steps else None

    def get_learner(self) -> type[GRPO]:
        from symphony_fl.sources.documents.grounded.learner import GroundedSelfPlay

        return GroundedSelfPlay

    def estimate_proposer(self, recipe: Recipe, costs: Costs) -> tuple[float, float]:
        options = cast(GroundedOptions, recipe.selfplay)
        per_round = 3 * costs.sample(options.passages * options.group) if options.passages else 0.0
        return options.bootstrap * costs.train(options.bootstrap_batch), per_round


DOCUMENTS = Documents()


def _restates_warm_start(plan: PlanContext) -> bool:
    """Return whether the user's `selfplay` options all have their planned values.

    The short form `selfplay=grounded` does not count: it is the released switch for written questions.
    """
    return plan.recipe.selfplay == GroundedOptions() and not plan.keys & {"selfplay", "selfplay.passages"}
