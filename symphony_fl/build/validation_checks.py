"""Checks of validation, early stopping, the order of rows and stored completions."""

from __future__ import annotations

from symphony_fl.build.sources import (
    get_source,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError

LOSS_ROWS = 256  # of the held-out rows, on which an evaluation measures the loss
STOPPABLE_STRATEGIES = ("gossip", "isolated", "fedavg")


def check_validation(recipe: Recipe) -> None:
    """Raise RecipeError if validation, early stopping, `tasks.order` or `tracking.completions` lacks a prerequisite."""
    tasks = recipe.tasks
    strategy = recipe.strategy.name
    sources = list(map(get_source, tasks.rows))
    only_rows = len(sources) == len(tasks.skills) and all(source.can_validate for source in sources)
    needs_rows = (
        only_rows and strategy != "centralized",
        "needs every skill in tasks.rows, no documents, and a strategy other than centralized",
    )
    needs_validation = tasks.validation > 0, "needs tasks.validation above 0"
    needs_barrier = (
        strategy in STOPPABLE_STRATEGIES,
        f"needs one of the strategies {', '.join(STOPPABLE_STRATEGIES)}",
    )
    has_free_prompts = bool(getattr(recipe.learner, "supervised", 0)) or (
        recipe.curriculum.name == "uniform"
        and recipe.selfplay.name == "none"
        and not (tasks.turns or getattr(recipe.memory, "replay", 0))
    )
    needs_free_prompts = (
        has_free_prompts,
        "without supervised rows, needs curriculum=uniform, selfplay=none, no replay and tasks.turns=0",
    )
    needs_tables = not any(one.is_generated for one in sources), "generated questions are drawn at random"
    for key, value, is_set, requirements in (
        ("tasks.validation", tasks.validation, tasks.validation, [needs_rows]),
        ("tasks.validate_every", tasks.validate_every, tasks.validate_every > 1, [needs_validation]),
        ("tasks.patience", tasks.patience, tasks.patience, [needs_validation, needs_barrier]),
        (
            "tasks.order",
            tasks.order,
            tasks.order == "shuffled",
            [needs_rows, needs_free_prompts, needs_tables],
        ),
        ("limits.divergence", "stop", recipe.limits.divergence == "stop", [needs_barrier]),
        ("limits.minutes", recipe.limits.minutes, recipe.limits.minutes, [needs_barrier]),
        (
            "tracking.completions",
            recipe.tracking.completions,
            recipe.tracking.completions,
            [(bool(tasks.rows), "needs tasks.rows")],
        ),
    ):
        for is_met, fix in requirements:
            if is_set and not is_met:
                raise RecipeError(f"{key} = {value!r}: {fix}")
