"""The defaults of `symphony train`, by the kind of data and the user's other choices."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.learning import GRPOOptions
from symphony_fl.config.options import Recipe
from symphony_fl.training.length import MIN_ROUNDS
from symphony_fl.training.scaling import choose_scale

AGENTS = 4
ROUNDS = MIN_ROUNDS
DOCUMENT_ROUNDS = 5
HELD_OUT = 200
VALIDATION_ROWS = 64
PATIENCE = 3
STORED_COMPLETIONS = 20
SHORT_ANSWER_TOKENS = 32
THINKING_TOKENS = 512
MATCHED_DENSITY = 0.012
TARGET_RATE = (
    4e-3  # for labels, schemas and queries: half of the best rate on SNIPS, since twice that diverges
)
UNMATCHED_FACTOR = 0.25  # on the rate, where the outer step is not matched to FedAvg's
REWARD_KL = 0.1  # relative to advantages of unit variance, so it suits rewards of any scale
STRUCTURED_METRICS = ("json", "tool_calls", "set")
_PROMPT_SELECTORS = {"curriculum", "selfplay", "reward", "memory"}  # recipe sections


def build_defaults(model: str, agents: int | None, rows: dict[str, Any]) -> dict[str, Any]:
    """Return the recipe's values before the data is read. `rows` are the user's options of `tasks.rows`."""
    folder = Path(model).expanduser()
    documents = str(rows.get("documents")).lower() == "true"  # an override is still text
    return {
        "name": rows["name"],
        "agents": (len(rows.get("files", ())) or AGENTS) if agents is None else agents,
        "rounds": DOCUMENT_ROUNDS if documents else ROUNDS,
        "model": {"name": str(folder.resolve()) if folder.is_dir() else model, "device": "auto"},
        "tasks": {"skills": [rows["name"]], "rows": [rows]},
        "memory": {"name": "episodic"},
        "curriculum": {"name": "learnability"},
        "reward": {"name": "shared", "use": "curriculum", "weight": 0.3},
        "topology": "full",
        "exchange": {
            "rule": {"name": "epidemic", "decay": 0.5, "eta": 0.0},
            "selection": {"name": "topk", "density": 0.05},
            "codec": "sign",
        },
    }


def match_outer_step(values: dict[str, Any], draft: Recipe, keys: set[str]) -> None:
    """Set `exchange.rule.match_rate` in `values`, which matches an epidemic or tree rule's outer step to FedAvg's.

    Epidemic also gets `MATCHED_DENSITY`. Nothing changes if the user set `eta` or disabled the matching. `draft` is the
    recipe so far, and `keys` are the names of the user's overrides.
    """
    rule = draft.exchange.rule
    is_wanted = "exchange.rule.match_rate" not in keys or getattr(rule, "match_rate", False)
    if rule.name in ("epidemic", "tree") and not getattr(rule, "eta", 0) and is_wanted:
        values["exchange"]["rule"]["match_rate"] = True
        if rule.name == "epidemic":
            values["exchange"]["selection"]["density"] = MATCHED_DENSITY


def _has_targets(rows: Mapping[str, Any]) -> bool:
    """Return whether these `tasks.rows` options imply answers that can serve as supervised targets."""
    return rows["metric"] == "sql" or (not rows.get("rewards") and rows["metric"] not in ("python", "reward"))


def choose_learner(
    draft: Recipe, rows: Mapping[str, Any], uneven: bool, keys: set[str], has_reasoning: bool
) -> dict[str, Any]:
    """Return the default `learner` section: batch sizes, learning rate and token limit, by the kind of answers.

    Parameters
    ----------
    draft : the recipe so far
    rows : the options of `tasks.rows`
    uneven : the agents' label frequencies may differ
    keys : the names of the user's overrides
    has_reasoning : the answers include reasoning to train on
    """
    explores = draft.tasks.thinking and not has_reasoning  # no target shows how to reason
    tokens = rows["max_new_tokens"] + THINKING_TOKENS * explores
    short = tokens <= SHORT_ANSWER_TOKENS
    learner = {
        "name": draft.learner.name,
        "steps": 3,
        "prompts": 8 if short else 2,
        "samples": 4,
        "learning_rate": 5e-4,
        "beta1": 0.5,  # with more, an agent's momentum outlives the shared state it was computed at
        "max_new_tokens": tokens,
    }
    if not isinstance(draft.learner, GRPOOptions) or explores or not _has_targets(rows):
        return learner
    if "learner.supervised" in keys and not draft.learner.supervised:
        return learner
    learner |= {
        "prompts": 2,
        "supervised": 8 if short else 4,
        "schedule": "constant" if draft.open_ended else "linear",
    }
    if rows["metric"] == "sql":
        # Scaled like the supervised loss, which would otherwise outweigh the policy gradient tenfold.
        scaling = {"normalization": "token", "scale_rewards": "group"}
        return learner | scaling | {"learning_rate": TARGET_RATE, "steps": 2, "supervised": 6}
    if rows.get("labels"):
        return learner | {"learning_rate": TARGET_RATE, "adjust_logits": uneven}
    if rows["metric"] in STRUCTURED_METRICS and not has_reasoning:  # a schema is learned from its targets
        return learner | {"learning_rate": TARGET_RATE, "prompts": 1, "supervised": 8}
    return learner


def _choose_validation(draft: Recipe, keys: set[str]) -> dict[str, int]:
    """Return the defaults of `tasks.validation` (rows) and `tasks.patience` (0: no early stopping).

    A run that serves requests or learns from feedback does not stop at a plateau.
    """
    rows = draft.tasks.validation if "tasks.validation" in keys else VALIDATION_ROWS
    serves = draft.requests or draft.feedback.name != "none"
    stops = rows and draft.strategy.name in STOPPABLE_STRATEGIES and not serves
    return {"validation": rows, "patience": PATIENCE if stops else 0}


def adapt_defaults(
    values: dict[str, Any], draft: Recipe, keys: set[str], *, on_devices: bool, votes: bool
) -> None:
    """Set in `values` the defaults that depend on the user's choices, and drop those that the choices rule out.

    `draft` is the recipe so far, and `keys` are the names of the user's overrides. `votes`: the data has enough rows
    without answers to gain from pseudo-labelling them. `on_devices`: the run is a deployment, not a simulation.
    """
    rows = values["tasks"]["rows"][0]
    if not rows.get("test"):
        values["tasks"]["held_out"] = HELD_OUT
    values["tracking"] = {"completions": STORED_COMPLETIONS}
    chosen = {key.partition(".")[0] for key in keys}
    is_supervised = bool(values["learner"].get("supervised") or getattr(draft.learner, "supervised", 0))
    if not rows.get("documents") and draft.strategy.name != "centralized":
        if rows["metric"] != "sql" or rows.get("questions") or on_devices:
            values["tasks"] |= _choose_validation(draft, keys)
        if rows["metric"] != "sql" and (is_supervised or not chosen & _PROMPT_SELECTORS):
            values["tasks"]["order"] = draft.tasks.order if "tasks.order" in keys else "shuffled"
    draws_prompts = is_supervised or values["tasks"].get("order") != "shuffled"
    adapts = draws_prompts and draft.memory.name != "none" and draft.curriculum.name == "learnability"
    own_loop = adapts and isinstance(draft.learner, GRPOOptions)
    usable = dict.fromkeys(draft.strategy.unread, False) | {
        "curriculum": adapts,
        "reward": own_loop and draft.gossips,
    }
    for section, is_usable in usable.items():
        if not is_usable and section not in chosen:
            values.pop(section, None)
    if "selfplay" in chosen:
        name = draft.selfplay.name
        values["selfplay"] = {"name": name} | {"cells": {"bootstrap": 0}, "votes": {"warmup": 0}}.get(
            name, {}
        )
    elif _uses_own_loop(draft):
        values["selfplay"] = _choose_selfplay(rows, votes=votes, adapts=adapts)
    if not is_supervised and (rows.get("rewards") or rows["metric"] == "reward"):
        values["learner"] |= _choose_reward_settings(draft, keys)
    if rows.get("documents"):
        _adapt_document_defaults(values, draft)
    _scale_learner(values["learner"], draft, is_supervised=is_supervised)
    if (
        draft.gossips
        and draft.exchange.rule.name == "epidemic"
        and not getattr(draft.exchange.rule, "match_rate", True)
    ):
        values["learner"]["learning_rate"] *= UNMATCHED_FACTOR


def _choose_reward_settings(draft: Recipe, keys: set[str]) -> dict[str, Any]:
    """Return the learner's defaults that keep a run on reward functions from degrading its language."""
    settings: dict[str, Any] = {"scale_rewards": "group", "temperature": 0.7, "kl": REWARD_KL}
    if not _uses_own_loop(draft):  # its KL term refers to the base model, and would undo an initial adapter
        return settings | ({"kl": 0.0} if draft.adapter.start else {})
    if "learner.kl" not in keys or draft.learner.kl:
        settings |= {"kl_correction": True, "kl_reference": "start" if draft.adapter.start else "base"}
    low, high = draft.tasks.rows[0].reward_range
    return settings | {"truncation_penalty": high - low}


def _scale_learner(learner: dict[str, Any], draft: Recipe, *, is_supervised: bool) -> None:
    """Fit the learning rate, the warm-up and the group size in the `learner` section to the model's size."""
    scale = choose_scale(draft)
    learner["learning_rate"] = float(f"{learner['learning_rate'] * scale.rate_factor:.2g}")
    if _uses_own_loop(draft):
        learner["warmup"] = scale.warmup
    if not is_supervised:
        learner["samples"] = scale.samples


def _uses_own_loop(draft: Recipe) -> bool:
    """Return whether agents train with `GRPO`, not with TRL, a plug-in or a central trainer."""
    return isinstance(draft.learner, GRPOOptions) and draft.strategy.name != "centralized"


def _choose_selfplay(rows: Mapping[str, Any], *, votes: bool, adapts: bool) -> dict[str, Any]:
    """Return the `selfplay` section of the kind that has a measured gain on such data (docs/self-play.md).

    `votes`: enough rows lack an answer. `adapts`: a learnability curriculum draws the prompts.
    """
    if rows["metric"] == "sql":
        return {"name": "queries"}
    if rows.get("documents") and adapts and _has_targets(rows):
        return {"name": "grounded", "passages": 0}  # its warm start has a gain, and its proposals have none
    return {"name": "votes", "warmup": 0} if votes or rows.get("unlabelled") else {"name": "none"}


def _adapt_document_defaults(values: dict[str, Any], draft: Recipe) -> None:
    """Set the learner's defaults for documents, whose prompts are long and whose proposer needs a low temperature."""
    selfplay = values.get("selfplay", {})
    is_warm = selfplay.get("name") == "grounded"  # large steps would undo the warm start
    values["learner"] |= {"temperature": 0.7, "learning_rate": 4e-4 if is_warm else 1e-3}
    if not values["learner"].get("supervised"):
        return
    if is_warm and not selfplay.get("passages", getattr(draft.selfplay, "passages", 0)):
        values["learner"] |= {"prompts": 2, "supervised": 0}  # so would cloze questions as targets
    else:
        values["learner"] |= {"prompts": 1, "supervised": 4}
