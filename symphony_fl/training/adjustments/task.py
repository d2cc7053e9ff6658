"""The inferred task, with the presets for its answers and its kind of source."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy

from symphony_fl.training.choices import Choice, list_choices
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts, uses_own_loop
from symphony_fl.training.presets import select_parts

SHORT_ANSWER_TOKENS = 32


def choose_task(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose the task, and a step by the length of its answers and by whether they are targets."""
    inferred = {"tasks": facts.tasks, "learner": {"name": facts.asked.learner.name}}
    yield from list_choices(inferred, "The data and the tokenizer show it.")
    yield Choice("learner.max_new_tokens", facts.completion_tokens, "The longest answer must fit.")
    if not facts.rows.test:
        yield from select_parts("general", "held_out")
    yield from select_parts("general", "step", "momentum")
    is_short = facts.completion_tokens <= SHORT_ANSWER_TOKENS
    if is_short:
        yield from select_parts("general", "short")
    if not facts.teaches:
        return
    yield from select_parts("text", "targets")
    if is_short:
        yield from select_parts("text", "short")
    if facts.asked.open_ended:
        yield Choice("learner.schedule", "constant", "An open-ended run has no last step.")
    else:
        yield from select_parts("text", "decay")


def choose_reward_settings(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Keep a run on reward functions from degrading its language."""
    if facts.is_supervised or not (facts.rows.rewards or facts.rows.metric == "reward"):
        return
    preset = select_parts("reward", "sampling")
    yield from preset
    recipe = draft.apply(preset).recipe
    if not uses_own_loop(recipe):
        if recipe.adapter.start:
            yield Choice("learner.kl", 0.0, "This learner's KL term would undo the initial adapter.")
        return
    if recipe.learner.kl:
        reason = "The KL term is unbiased, and refers to the run's start."
        yield Choice("learner.kl_correction", True, reason)
        yield Choice("learner.kl_reference", "start" if recipe.adapter.start else "base", reason)
    low, high = facts.rows.reward_range
    yield Choice(
        "learner.truncation_penalty", high - low, "A completion that is cut off loses the reward's range."
    )


def choose_source_defaults(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose the source's own defaults, which replace the general ones."""
    general = {section: deepcopy(draft.values[section]) for section in ("tasks", "learner", "exchange")}
    proposer = facts.asked.selfplay.name
    if draft.ignore("selfplay") is not draft:
        general["selfplay"] = {"name": proposer}
    own = facts.source.choose_defaults(facts.context, general)
    if not uses_own_loop(facts.asked):
        own.pop("selfplay", None)
    yield from list_choices(own, f"The source {facts.source.name!r} chooses it.")


def choose_proposer_start(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Remove the first phase of a proposer that needs none on rows."""
    name = draft.recipe.selfplay.name
    if name in ("cells", "votes") and draft.departs("selfplay"):
        yield Choice("selfplay.name", name, "Your arguments select it.")
    if name == "cells":
        yield Choice("selfplay.bootstrap", 0, "A proposer of rows is prompted with examples.")
    elif name == "votes":
        yield Choice("selfplay.warmup", 0, "The length of the run decides it.")
