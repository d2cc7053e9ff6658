"""The cohort of an agent, and the checks of a recipe with several."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from symphony_fl.build.allowed_values import AllowedValues, check_allowed_values
from symphony_fl.build.sources import get_source
from symphony_fl.config.cohorts import LEARNER_KEYS, MAX_MODELS
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.config.rows import RowsOptions
from symphony_fl.storage.cohort import read_cohort

_MIXED: AllowedValues = {
    "strategy.name": (("gossip", "async_gossip", "autonomous", "isolated"), "a server holds one adapter"),
    "adapter.start": (("",), "an adapter fits one model"),
    "adapter.ranks": (([],), "vary either the models or the ranks"),
    "privacy.canaries": ((0,), "audit each model in a run of its own"),
}
_GOSSIP: AllowedValues = {
    "exchange.rule.name": (("epidemic",), "other cohorts must forward an update that they cannot merge"),
    "exchange.rule.combine": (("agents",), "each cohort averages over its own agents"),
    "exchange.robust.name": (("none",), "a defence compares the updates of all agents"),
}
_SHARING: AllowedValues = {
    "strategy.name": (("gossip", "async_gossip", "autonomous"), "solutions travel with the updates"),
    "learner.name": (("grpo",), "only the built-in learner trains on solutions"),
    "privacy.epsilon": ((0.0,), "solutions have no noise"),
}


def choose_cohort(recipe: Recipe, agent: int, check: Callable[[Recipe], object]) -> Recipe:
    """Return the recipe for the first model, from the agent's turn on, for which `check` raises no RecipeError."""
    errors: list[RecipeError] = []
    for offset in range(len(recipe.list_cohorts())):
        try:
            check(candidate := recipe.select_cohort(agent + offset))
            return candidate
        except RecipeError as error:
            errors.append(error)
    public = (error.public for error in errors)
    raise LocalRecipeError(*(". ".join(dict.fromkeys(texts)) for texts in (map(str, errors), public)))


def restore_cohort(recipe: Recipe, home: Path) -> Recipe:
    """Return the recipe for the model that the agent of this state directory took."""
    return recipe.select_cohort(read_cohort(home) or 0)


def explain_unshareable(rows: RowsOptions) -> str:
    """Return the reason why solutions of a source cannot be shared even if it is public; empty if they can."""
    if rows.has_tools:
        return "received text must not drive tools"
    if rows.metric == "python":
        return "the metric would execute received code"
    if get_source(rows).is_generated and not rows.questions:
        return "each agent generates its own tasks with their answers"
    return ""


def check_cohorts(recipe: Recipe) -> None:
    """Raise RecipeError for an option that a run with several models, or with shared solutions, cannot honour."""
    if recipe.cohorts.models:
        _check_models(recipe)
    public = [rows for rows in recipe.tasks.rows if rows.public]
    for reason in filter(None, map(explain_unshareable, public)):
        raise RecipeError(f"tasks.rows.public (--public): solutions cannot be shared, because {reason}")
    if (public or recipe.cohorts.share) and not (recipe.cohorts.models or len(set(recipe.adapter.ranks)) > 1):
        raise RecipeError("--public and cohorts.share: need several cohorts; add --models or adapter.ranks")
    if recipe.cohorts.share:
        check_allowed_values(recipe, _SHARING, "cohorts.share")
        if getattr(recipe.selfplay, "share", 0) or recipe.learner.prompts < 2:
            raise RecipeError("cohorts.share: needs selfplay.share=0, and learner.prompts of at least 2")


def _check_models(recipe: Recipe) -> None:
    """Check the list of models, and that the strategy keeps their adapters separate."""
    models = [one.model for one in recipe.list_cohorts()]
    most = min(recipe.agents, MAX_MODELS)
    if len({one.name for one in models if one.name}) < len(models) or len(models) > most:
        raise RecipeError(
            f"cohorts.models (--models): must name different models, at most {most} for {recipe.agents} agents"
        )
    for one in recipe.cohorts.models:
        for key in one.model_dump(include=LEARNER_KEYS, exclude_defaults=True):
            if key not in type(recipe.learner).model_fields:
                raise RecipeError(f"cohorts.models.{key}: learner {recipe.learner.name!r} has no such option")
    check_allowed_values(recipe, {**_MIXED, **_GOSSIP} if recipe.gossips else _MIXED, "several models")
