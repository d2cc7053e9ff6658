"""The checks and the learner of a differentially private run. SECURITY.md lists the paths from rows to outputs."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING

from symphony_fl.build.allowed_values import AllowedValues, check_allowed_values
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.data.seed_questions import read_seed_questions
from symphony_fl.environment import MissingExtraError, require_extra
from symphony_fl.learning.privacy.accounting import Cost, price_plan
from symphony_fl.learning.privacy.budget import charge_step, read_budget
from symphony_fl.learning.privacy.units import list_units

if TYPE_CHECKING:
    from symphony_fl.learning.privacy.public_start import PublicStart
    from symphony_fl.learning.report import Learner

WHITENING_ROWS = 64
WARM_BATCH = 8
WARM_RATE_FACTOR = 0.25
_NO_NOISE = "it would use the rows without noise"
_ONE_LOSS = "a private step has one loss and one pass"
PRIVATE_VALUES: AllowedValues = {
    "strategy.name": (
        ("gossip", "async_gossip", "autonomous", "fedavg", "isolated"),
        "others may send completions",
    ),
    "learner.name": (("grpo",), "other learners add no noise"),
    "selfplay.name": (("none",), _NO_NOISE),
    "reward.name": (("local",), _NO_NOISE),
    "curriculum.name": (("uniform",), _NO_NOISE),
    "memory.name": (("none",), _NO_NOISE),
    "feedback.name": (("none",), "it is outside the budget"),
    "requests": ((False,), "answers may call tools or quote data"),
    "tasks.validation": ((0,), _NO_NOISE),
    "tasks.order": (("random",), "each step samples the units independently"),
    "learner.adjust_logits": ((False,), "it would use the label counts without noise"),
    "learner.supervise": (("all",), _ONE_LOSS),
    "learner.supervised_weight": ((1.0,), _ONE_LOSS),
    "learner.inner_epochs": ((1,), _ONE_LOSS),
}


def get_batch(recipe: Recipe) -> int:
    """Return the expected number of units in a step."""
    return getattr(recipe.learner, "supervised", 0) or recipe.learner.prompts


def compute_rate(recipe: Recipe) -> float:
    """Return the probability that a step takes a unit. It comes from the recipe, since the true count is private."""
    return min(1.0, get_batch(recipe) / recipe.privacy.units)


def compute_plan_cost(recipe: Recipe) -> Cost:
    """Return the part of the run's budget that its plan has spent."""
    return price_plan(recipe.privacy.plan_epsilon, recipe.privacy.delta)


def can_prepare_start(recipe: Recipe) -> bool:
    """Return whether the run's initial adapter is untrained, and its prompts come from the recipe."""
    return recipe.adapter.kind in ("lora", "cores") and not (
        recipe.adapter.start or recipe.tasks.rows[0].has_tools
    )


def build_public_start(recipe: Recipe) -> PublicStart:
    """Return the teacher of the initial adapter. Its rows are bundled questions in the recipe's template and labels."""
    from symphony_fl.learning.privacy.public_start import PublicStart
    from symphony_fl.learning.skills.datasets.made_up import invent_labelled

    skill = build_row_skill(recipe, recipe.tasks.rows[0])
    seeds = read_seed_questions()
    options = recipe.privacy
    pairs = zip(seeds[::2][:WHITENING_ROWS], cycle(skill.labels or [""]))
    probes = [replace(skill.request(text), answer=label or answer) for (_, text, answer), label in pairs]
    batches = invent_labelled(skill, [text for _, text, _ in seeds], options.warm_start, WARM_BATCH)
    return PublicStart(probes, options.whiten, batches, recipe.learner.learning_rate * WARM_RATE_FACTOR)


def check_privacy(recipe: Recipe, *, local: bool) -> None:
    """Raise RecipeError unless the recipe can honour its `privacy` section. Reads no data."""
    options = recipe.privacy
    tasks = recipe.tasks
    if not options.epsilon and (idle := options.model_dump(exclude_defaults=True, exclude={"canaries"})):
        raise RecipeError(f"privacy.{min(idle)}: has no effect without privacy.epsilon (--epsilon)")
    if not (options.epsilon or options.canaries):
        return
    if len(tasks.rows) != 1 or tasks.skills != [tasks.rows[0].name] or tasks.unseen or tasks.harder:
        raise RecipeError("privacy: needs exactly one skill, from tasks.rows")
    get_source(rows := tasks.rows[0]).check_privacy(recipe)
    is_simulated = bool(rows.source or rows.files) and not recipe.autonomous
    if options.canaries and not (
        is_simulated and recipe.agents > 1 and recipe.has_targets and not rows.rewards
    ):
        raise RecipeError(
            "privacy.canaries (--audit): needs two or more simulated agents, answers, and no --reward"
        )
    if not options.epsilon:
        return
    check_allowed_values(recipe, PRIVATE_VALUES, "privacy.epsilon (--epsilon)")
    if not options.units:
        raise RecipeError("privacy.units: must be set to about the number of an agent's rows or units")
    if options.plan_epsilon >= options.epsilon:
        raise RecipeError(
            f"privacy.plan_epsilon = {options.plan_epsilon:g}: must be below privacy.epsilon, of which it is a part"
        )
    if options.has_public_start and not can_prepare_start(recipe):
        raise RecipeError(
            "privacy.whiten, privacy.warm_start: need a new adapter of the kind lora or cores, and no tools"
        )
    if options.whiten and recipe.adapter.kind == "cores":
        raise RecipeError("privacy.whiten: must be 0 with cores, whose bases are whitened")
    if options.warm_start and not rows.labels:
        raise RecipeError("privacy.warm_start: must be 0 without tasks.rows.labels")
    if recipe.adapter.earlier_run:
        raise RecipeError("adapter.start: a private run cannot publish the adapter of a device's earlier run")
    if getattr(recipe.learner, "supervised", 0) and (rows.rewards or recipe.learner.kl):
        raise RecipeError(f"learner.supervised: must be 0 with rewards or learner.kl; {_ONE_LOSS}")
    try:
        require_extra("privacy", ["dp_accounting"] * local, "--epsilon")
    except MissingExtraError as error:
        raise LocalRecipeError(str(error), "privacy.epsilon: this device lacks the privacy extra") from None


def make_private(learner: Learner, recipe: Recipe, agent: int, folder: Path, run: str) -> Learner:
    """Return the private learner that replaces `learner`. It charges the budget in `folder` for `run`."""
    from symphony_fl.learning.privacy.learner import PrivateLearner
    from symphony_fl.learning.rl.grpo import GRPO

    assert isinstance(learner, GRPO)  # ensured by check_privacy
    options = recipe.privacy
    rate = compute_rate(recipe)
    skill = build_row_skill(recipe, recipe.tasks.rows[0], agent)
    charge = partial(
        charge_step,
        folder,
        run,
        options.noise,
        rate,
        options.epsilon,
        options.delta,
        compute_plan_cost(recipe),
    )
    units = list_units(skill, options.unit)
    return PrivateLearner(learner, skill, units, rate, options.clip, options.noise, charge, options.layers)


def measure_spending(recipe: Recipe, folder: Path, run: str, withheld: int) -> dict[str, float]:
    """Return the metrics of a private round, of whose steps the budget did not cover `withheld`."""
    epsilon = read_budget(folder).compute_run_total(run, recipe.privacy.delta)
    return {
        "privacy/epsilon": epsilon,
        "privacy/delta": recipe.privacy.delta,
        "privacy/withheld": float(withheld),
    }
