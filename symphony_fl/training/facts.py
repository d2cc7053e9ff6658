"""The facts from which `symphony train` chooses its defaults."""

from __future__ import annotations

from dataclasses import dataclass

from symphony_fl.build.sources import PlanContext, Source, Values, get_source
from symphony_fl.config.learning import GRPOOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.training.scaling import ModelScale, choose_scale

THINKING_TOKENS = 512


@dataclass(frozen=True)
class Facts:
    """The task, the model and the user's limits.

    Attributes
    ----------
    tasks : the recipe's section as the source inferred it
    completion_tokens : the token limit of an answer with its reasoning
    teaches : whether the answers are supervised targets by default
    epochs, minutes : the user's, if any
    member_rows : the number of rows on each device, if known
    """

    source: Source
    context: PlanContext
    tasks: Values
    completion_tokens: int
    teaches: bool
    scale: ModelScale
    epochs: float | None
    minutes: float | None
    has_other_models: bool = False
    member_rows: tuple[int, ...] = ()

    @property
    def asked(self) -> Recipe:
        """The user's choices, without the defaults that depend on the data."""
        return self.context.recipe

    @property
    def rows(self) -> RowsOptions:
        """The inferred options of the data."""
        return RowsOptions.model_construct(**self.tasks["rows"][0])

    @property
    def on_devices(self) -> bool:
        """Whether the data and the hardware are only samples of the agents'."""
        return self.context.on_devices

    @property
    def asks_for_cores(self) -> bool:
        """Whether the user has chosen `cores`, which a start may also imply."""
        return self.asked.adapter.kind == "cores" and "adapter.kind" in self.context.keys

    @property
    def is_supervised(self) -> bool:
        """Whether the run has targets, by default or by the user's choice."""
        return self.teaches or bool(getattr(self.asked.learner, "supervised", 0))


def collect_facts(source: Source, context: PlanContext, epochs: float | None, minutes: float | None) -> Facts:
    """Let the source infer the task, and fit its token limit to the user's and to the model's context."""
    asked = context.recipe
    tasks: Values = source.infer_tasks(context) | {"prompt": "chat" if context.chat else "few_shot"}
    tasks["system"] = (tasks.get("system") or asked.tasks.system) if context.chat else ""
    explores = asked.tasks.thinking and not tasks.get("thinking")  # no target shows how to reason
    thoughts = THINKING_TOKENS if explores else 0
    rows = tasks["rows"][0]
    limit = rows["max_new_tokens"]
    if rows.get("rewards") and "max_new_tokens" not in context.given and context.model.context:
        limit = min(limit, context.model.context // 4)
    if "learner.max_new_tokens" in context.keys and asked.learner.max_new_tokens != limit + thoughts:
        limit = min(rows["max_new_tokens"], asked.learner.max_new_tokens)
    rows["max_new_tokens"] = limit
    teaches = isinstance(asked.learner, GRPOOptions) and not explores and has_targets(tasks)
    return Facts(source, context, tasks, limit + thoughts, teaches, choose_scale(asked), epochs, minutes)


def has_targets(tasks: Values) -> bool:
    """Return whether the answers of this `tasks` section can serve as supervised targets."""
    rows = RowsOptions.model_construct(**tasks["rows"][0])
    is_completion = rows.metric not in ("python", "reward") and not rows.has_tools
    return is_completion and (get_source(rows).is_generated or not rows.rewards)


def can_adapt(recipe: Recipe) -> bool:
    """Return whether a learnability curriculum can draw the prompts."""
    return recipe.memory.name != "none" and recipe.curriculum.name == "learnability"


def uses_own_loop(recipe: Recipe) -> bool:
    """Return whether agents train with `GRPO`, not with TRL, a plug-in or a central trainer."""
    return isinstance(recipe.learner, GRPOOptions) and recipe.strategy.name != "centralized"
