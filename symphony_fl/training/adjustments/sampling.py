"""The order of the rows, and the components that select prompts."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.config.learning import GRPOOptions
from symphony_fl.training.choices import REMOVED, Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts, can_adapt

_PROMPT_SELECTORS = ("curriculum", "selfplay", "reward", "memory")
_NO_CURRICULUM = Choice("curriculum", REMOVED, "Prompts are taken in epochs, or no memory guides them.")
_NO_SHARED_REWARD = Choice(
    "reward", REMOVED, "A shared reward needs gossip and the built-in learner's curriculum."
)


def choose_order(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Take the rows in epochs, unless a run without targets has a component that selects its prompts."""
    if (
        not facts.source.can_validate
        or facts.source.is_generated
        or facts.asked.strategy.name == "centralized"
    ):
        return
    in_epochs = draft.apply([_NO_CURRICULUM, _NO_SHARED_REWARD])
    if facts.is_supervised or not in_epochs.departs(*_PROMPT_SELECTORS):
        yield Choice("tasks.order", "shuffled", "Every row is used once before any is repeated.")


def drop_idle_selectors(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Remove a curriculum and a shared reward that would have no effect, unless the user configures them."""
    asked = facts.asked
    adapts = can_adapt(asked) and (facts.is_supervised or draft.recipe.tasks.order != "shuffled")
    idle = [] if adapts else [_NO_CURRICULUM]
    if not (adapts and isinstance(asked.learner, GRPOOptions) and asked.gossips):
        idle.append(_NO_SHARED_REWARD)
    for choice in idle:
        if not draft.apply([choice]).departs(choice.key):
            yield choice
