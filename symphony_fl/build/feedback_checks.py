"""Validation of a recipe's feedback options before a run starts."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from symphony_fl.config.feedback import (
    DPOOptions,
    FileOptions,
    HomeSourceOptions,
    LessonOptions,
    PrivateDPOOptions,
    RunSourceOptions,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.environment import format_install_command
from symphony_fl.errors import printable


def check_feedback(recipe: Recipe) -> None:
    """Check that the run can train on feedback, and that every feedback option has an effect.

    Raises
    ------
    RecipeError
        Names the field, its value and the allowed values.
    """
    options = recipe.feedback
    if not isinstance(options, LessonOptions):
        return
    if recipe.strategy.name == "centralized":
        raise RecipeError("feedback = 'lessons': must be 'none' for strategy 'centralized'")
    if recipe.learner.name not in ("grpo", "trl"):
        raise RecipeError(
            f"learner = {recipe.learner.name!r}: must be 'grpo' or 'trl' for feedback = 'lessons'"
        )
    choices = (options.preferences, options.rewards, options.demonstrations)
    if not options.documents and all(choice.name == "none" for choice in choices):
        raise RecipeError(
            "feedback.preferences = 'none': must name an algorithm when feedback.rewards and "
            "feedback.demonstrations are also 'none'"
        )
    if options.documents and not isinstance(
        options.source, HomeSourceOptions | FileOptions | RunSourceOptions
    ):
        raise RecipeError(
            f"feedback.documents = true: must be false for feedback.source = {options.source.name!r}, which "
            "provides no documents"
        )
    chosen = options.preferences
    if isinstance(chosen, DPOOptions) and chosen.loss == "robust" and not chosen.flipped:
        raise RecipeError(
            "feedback.preferences.loss = 'robust': has no effect unless feedback.preferences.flipped is above 0"
        )
    if isinstance(options.source, FileOptions | RunSourceOptions) and not options.source.path.startswith(
        ("/", "~")
    ):
        raise LocalRecipeError(
            f"feedback.source.path = {options.source.path!r}: must be an absolute path (starting with / or ~)"
        )
    if options.first_round > recipe.rounds:
        raise RecipeError(
            f"feedback.first_round = {options.first_round}: must be at most rounds = {recipe.rounds}"
        )
    if isinstance(chosen, PrivateDPOOptions):
        _check_only_preferences(options, "feedback.preferences = 'private_dpo'")
        if find_spec("dp_accounting") is None:
            raise LocalRecipeError(
                f"feedback.preferences = 'private_dpo': needs dp-accounting: {format_install_command('privacy')}"
            )
    if options.label_epsilon:
        named = f"feedback.label_epsilon = {options.label_epsilon}"
        _check_only_preferences(options, named)
        if not isinstance(chosen, DPOOptions) or chosen.flipped:
            raise RecipeError(
                f"feedback.preferences: must be 'dpo' with flipped = 0 for {named}, which sets the flip rate itself"
            )


def check_feedback_file(recipe: Recipe, report: Callable[[str], None]) -> None:
    """Read the recipe's feedback file, if this machine has it, and report its warnings.

    Raises
    ------
    LocalRecipeError
        The file has an invalid row.
    """
    options = recipe.feedback
    if not isinstance(options, LessonOptions) or not isinstance(options.source, FileOptions):
        return
    path = Path(options.source.path).expanduser()
    if not path.is_file():
        return
    from symphony_fl.learning.feedback.contents import FeedbackError
    from symphony_fl.learning.feedback.records import Provenance
    from symphony_fl.learning.feedback.transfer import Counts, records_of

    counts = Counts()
    try:
        deque(records_of(path, Provenance(), counts=counts), maxlen=0)
    except FeedbackError as error:
        raise LocalRecipeError(f"feedback.source.path: {error}") from None
    for line in counts.list_warnings():
        report(printable(f"warning: {path}: {line}"))


def _check_only_preferences(options: LessonOptions, named: str) -> None:
    """Reject training on rewards, demonstrations or documents, which the privacy setting `named` does not protect."""
    for field, choice in (("rewards", options.rewards), ("demonstrations", options.demonstrations)):
        if choice.name != "none":
            raise RecipeError(
                f"feedback.{field} = {choice.name!r}: must be 'none' for {named}, which protects only preferences"
            )
    if options.documents:
        raise RecipeError(
            f"feedback.documents = true: must be false for {named}, which protects only preferences"
        )
