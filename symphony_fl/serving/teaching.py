"""The recipe of `symphony teach`."""

from __future__ import annotations

import json
from pathlib import Path

from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.serving.requester import requester_home
from symphony_fl.serving.tools.corrections import Corrections
from symphony_fl.serving.tools.owner_tools import has_own_tools

TOOL_ROUNDS = 4
MAX_TASK_RATE = 5e-4  # the noise of larger task steps undoes corrections, and lowers the score


def teaching_of(folder: Path) -> list[str]:
    """Return the overrides for a run that continues from this one and trains on its feedback.

    A run on a user's rows takes fewer and smaller steps, at its own learning rate. Its task steps replace replay.
    One on tools takes the corrected calls as examples. Raises RecipeError if there are none.
    """
    recipe = load_recipe(str(folder / "recipe.json"))
    if has_own_tools(recipe):
        if (examples := Corrections(requester_home(folder)).collect()) is None:
            raise RecipeError(
                f"{folder}: has no corrected calls; save some in the console of `symphony gateway`"
            )
        rows = recipe.tasks.rows[0].model_dump(mode="json", exclude={"warm_start", "warm_start_tools"})
        rows["questions"] = str(examples)
        return [
            f"adapter.start={folder}",
            f"rounds={TOOL_ROUNDS}",
            f"tasks.evaluate_every={TOOL_ROUNDS}",
            f"tasks.rows={json.dumps([rows], ensure_ascii=False)}",
        ]
    sizes = [
        "feedback.steps=24",
        f"learner.learning_rate={min(recipe.learner.learning_rate, MAX_TASK_RATE):e}",
    ]
    if recipe.tasks.rows:
        sizes = ["feedback.steps=6", "feedback.batch=8", "feedback.replay=0"]
        sizes += ["tasks.patience=0"] if recipe.tasks.patience else []
        sizes.append(f"feedback.learning_rate={recipe.learner.learning_rate:e}")
    return [
        f"adapter.start={folder}",
        "feedback=lessons",
        "feedback.source=run",
        f"feedback.source.path={folder}",
        "feedback.rewards=awr",
        "feedback.demonstrations=sft",
        *sizes,
    ]
