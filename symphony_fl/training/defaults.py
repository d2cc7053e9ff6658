"""The defaults of `symphony train` that all kinds of source share, as functions of the user's choices."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.build.sources import PlanContext, Source, Values, get_source
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.layers import merged
from symphony_fl.config.learning import GRPOOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.training.length import MIN_ROUNDS
from symphony_fl.training.scaling import choose_scale

AGENTS = 4
MAX_EPIDEMIC_AGENTS = 8
HELD_OUT = 200
VALIDATION_ROWS = 64
PATIENCE = 3
STORED_COMPLETIONS = 20
SHORT_ANSWER_TOKENS = 32
THINKING_TOKENS = 512
MATCHED_DENSITY = 0.012
UNMATCHED_FACTOR = 0.25  # on the rate, where the outer step is not matched to FedAvg's
REWARD_KL = 0.1  # relative to advantages of unit variance, so it suits rewards of any scale
_PROMPT_SELECTORS = {"curriculum", "selfplay", "reward", "memory"}  # recipe sections
_TREE_CONFLICTS = {"exchange", "topology", "ledger", "requests", "guests", "adversary"}
_SELFPLAY = {"cells": {"bootstrap": 0}, "votes": {"warmup": 0}}


def build_defaults(model: str, agents: int | None, rows: Values, rounds: int = 0) -> Values:
    """Return the recipe's values before the data is read. `rows` are the user's options of `tasks.rows`."""
    folder = Path(model).expanduser()
    return {
        "name": rows["name"],
        "agents": (len(rows.get("files", ())) or AGENTS) if agents is None else agents,
        "rounds": rounds or MIN_ROUNDS,
        "model": {"name": str(folder.resolve()) if folder.is_dir() else model, "device": "auto"},
        "tasks": {"skills": [rows["name"]], "rows": [rows]},
        "memory": {"name": "episodic"},
        "curriculum": {"name": "learnability"},
        "reward": {"name": "shared", "use": "curriculum", "weight": 0.3},
        "topology": "full",
        "exchange": {"rule": {"name": "epidemic", "eta": 0.0}, "selection": "topk", "codec": "sign"},
        "tracking": {"completions": STORED_COMPLETIONS},
    }


def choose_defaults(source: Source, plan: PlanContext, base: Values) -> Values:
    """Return `base` with the defaults for the data and the model, except those that the user's choices rule out."""
    recipe, sections = plan.recipe, {key.partition(".")[0] for key in plan.keys}
    tasks = _choose_tasks(source, plan)
    learner = _choose_learner(plan, tasks)
    is_supervised = bool(learner.get("supervised") or getattr(recipe.learner, "supervised", 0))
    if not is_supervised and (tasks["rows"][0].get("rewards") or tasks["rows"][0]["metric"] == "reward"):
        learner |= _choose_reward_settings(recipe, plan.keys)
    if source.can_validate and recipe.strategy.name != "centralized":
        if not source.is_generated or source.has_control or plan.given.get("questions") or plan.on_devices:
            tasks |= _choose_validation(recipe, plan.keys)
        if not source.is_generated and (is_supervised or not sections & _PROMPT_SELECTORS):
            tasks["order"] = recipe.tasks.order if "tasks.order" in plan.keys else "shuffled"
    general = {"tasks": tasks, "learner": learner, "exchange": _choose_exchange(plan, sections)}
    if "selfplay" in sections:
        general["selfplay"] = {"name": recipe.selfplay.name} | _SELFPLAY.get(recipe.selfplay.name, {})
    own = source.choose_defaults(plan, general)
    if "selfplay" in sections or not uses_own_loop(recipe):
        own.pop("selfplay", None)
    values = merged(Recipe, merged(Recipe, base, general), own)
    values["learner"] |= _scale_learner(plan, values["learner"], is_supervised)
    adapts = can_adapt(recipe) and (is_supervised or values["tasks"].get("order") != "shuffled")
    usable = {
        "topology": values["exchange"]["rule"]["name"] != "tree",
        **dict.fromkeys(recipe.strategy.unread, False),
        "curriculum": adapts,
        "reward": adapts and isinstance(recipe.learner, GRPOOptions) and recipe.gossips,
    }
    return {key: value for key, value in values.items() if usable.get(key, True) or key in sections}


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


def _choose_exchange(plan: PlanContext, sections: set[str]) -> Values:
    """Return the `exchange` section. Beyond `MAX_EPIDEMIC_AGENTS`, relays sum the updates unless a choice conflicts."""
    recipe, is_matched = plan.recipe, _matches_rate(plan)
    has_conflict = (
        sections & _TREE_CONFLICTS or recipe.adapter.ranks or recipe.cohorts.models or recipe.asynchronous
    )
    if recipe.aggregates or (recipe.agents > MAX_EPIDEMIC_AGENTS and recipe.gossips and not has_conflict):
        name, selection = "tree", {"name": "cyclic", "density": 0.5}
    else:
        name, selection = "epidemic", {"name": "topk", "density": MATCHED_DENSITY if is_matched else 0.05}
    section = {"rule": {"name": name, "decay": 0.5, "match_rate": is_matched}, "selection": selection}
    return section | ({"transport": "iroh"} if recipe.autonomous else {})


def _matches_rate(plan: PlanContext) -> bool:
    """Return whether the rule's outer step is matched to FedAvg's: unless the user set `eta` or disabled it."""
    rule = plan.recipe.exchange.rule
    is_wanted = "exchange.rule.match_rate" not in plan.keys or getattr(rule, "match_rate", False)
    return rule.name in ("epidemic", "tree") and not getattr(rule, "eta", 0) and is_wanted


def _choose_tasks(source: Source, plan: PlanContext) -> Values:
    """Return the source's `tasks` section, with its token limit fitted to the user's and to the model's context."""
    tasks: Values = source.infer_tasks(plan) | {"prompt": "chat" if plan.chat else "few_shot"}
    rows = tasks["rows"][0]
    if "learner.max_new_tokens" in plan.keys:
        rows["max_new_tokens"] = min(rows["max_new_tokens"], plan.recipe.learner.max_new_tokens)
    elif rows.get("rewards") and "max_new_tokens" not in plan.given and plan.model.context:
        rows["max_new_tokens"] = min(rows["max_new_tokens"], plan.model.context // 4)
    tasks["system"] = (tasks.get("system") or plan.recipe.tasks.system) if plan.chat else ""
    return tasks if rows.get("test") else tasks | {"held_out": HELD_OUT}


def _choose_learner(plan: PlanContext, tasks: Values) -> Values:
    """Return the `learner` section by the length of the answers, with supervised rows if they can be targets."""
    chosen = plan.recipe.learner
    explores = plan.recipe.tasks.thinking and not tasks.get("thinking")  # no target shows how to reason
    tokens = tasks["rows"][0]["max_new_tokens"] + THINKING_TOKENS * explores
    short = tokens <= SHORT_ANSWER_TOKENS
    learner = {
        "name": chosen.name,
        "steps": 3,
        "prompts": 8 if short else 2,
        "samples": 4,
        "learning_rate": 5e-4,
        "beta1": 0.5,  # with more, an agent's momentum outlives the shared state it was computed at
        "max_new_tokens": tokens,
    }
    if not isinstance(chosen, GRPOOptions) or explores or not has_targets(tasks):
        return learner
    if "learner.supervised" in plan.keys and not chosen.supervised:
        return learner
    schedule = "constant" if plan.recipe.open_ended else "linear"
    return learner | {"prompts": 2, "supervised": 8 if short else 4, "schedule": schedule}


def _scale_learner(plan: PlanContext, learner: Values, is_supervised: bool) -> Values:
    """Return the learning rate, the warm-up and the group size for the model's size."""
    scale, recipe = choose_scale(plan.recipe), plan.recipe
    factor = scale.target_factor if is_supervised else scale.rate_factor
    values = {"learning_rate": float(f"{learner['learning_rate'] * factor:.2g}")}
    if recipe.gossips and recipe.exchange.rule.name == "epidemic" and not _matches_rate(plan):
        values["learning_rate"] *= UNMATCHED_FACTOR
    if uses_own_loop(recipe):
        values["warmup"] = max(scale.warmup, learner.get("warmup", 0))
    return values if is_supervised else values | {"samples": max(scale.samples, learner["samples"])}


def _choose_validation(recipe: Recipe, keys: set[str]) -> dict[str, int]:
    """Return the defaults of `tasks.validation` (rows) and `tasks.patience` (0: no early stopping).

    A run that serves requests or learns from feedback does not stop at a plateau.
    """
    rows = recipe.tasks.validation if "tasks.validation" in keys else VALIDATION_ROWS
    serves = recipe.requests or recipe.feedback.name != "none"
    stops = rows and recipe.strategy.name in STOPPABLE_STRATEGIES and not serves
    return {"validation": rows, "patience": PATIENCE if stops else 0}


def _choose_reward_settings(recipe: Recipe, keys: set[str]) -> Values:
    """Return the learner's defaults that keep a run on reward functions from degrading its language."""
    settings: Values = {"scale_rewards": "group", "temperature": 0.7, "kl": REWARD_KL}
    if not uses_own_loop(recipe):  # its KL term refers to the base model, and would undo an initial adapter
        return settings | ({"kl": 0.0} if recipe.adapter.start else {})
    if "learner.kl" not in keys or recipe.learner.kl:
        settings |= {"kl_correction": True, "kl_reference": "start" if recipe.adapter.start else "base"}
    low, high = recipe.tasks.rows[0].reward_range
    return settings | {"truncation_penalty": high - low}
