"""The order in which `symphony train` applies its presets and adjustments, up to those for the machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from symphony_fl.build.sources import Source, Values
from symphony_fl.training.adjustments import exchange, noise, sampling, scale, targets, task, validation
from symphony_fl.training.choices import Choice, ExplainedValues
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.length import MIN_ROUNDS
from symphony_fl.training.presets import select_parts

Adjustment = Callable[[Facts, Draft], Iterable[Choice]]

_FIRST_PARTS = ("practice", "gossip", "completions")
_GENERAL: tuple[Adjustment, ...] = (
    task.choose_task,
    task.choose_reward_settings,
    validation.choose_validation,
    exchange.choose_exchange,
    sampling.choose_order,
    task.choose_source_defaults,
    task.choose_proposer_start,
    targets.drop_sampling,
    targets.choose_optimizer,
    scale.scale_learner,
    sampling.drop_idle_selectors,
    exchange.drop_unread_sections,
)


def build_defaults(model: str, agents: int | None, rows: Values, source: Source) -> Values:
    """Return the recipe's values before the data is read. `rows` are the user's options of `tasks.rows`."""
    folder = Path(model).expanduser()
    return {
        "name": rows["name"],
        "agents": (len(rows.get("files", ())) or source.agents) if agents is None else agents,
        "rounds": source.rounds or MIN_ROUNDS,
        "model": {"name": str(folder.resolve()) if folder.is_dir() else model, "device": "auto"},
        "tasks": {"skills": [rows["name"]], "rows": [rows]},
        **ExplainedValues(select_parts("general", *_FIRST_PARTS)),
    }


def choose_defaults(facts: Facts, start: Draft) -> Draft:
    """Return the draft with the defaults for the data and the model."""
    draft = adjust(facts, start.apply(select_parts("general", *_FIRST_PARTS)), *_GENERAL)
    declines_targets = draft.departs("learner.supervised") and not getattr(
        draft.recipe.learner, "supervised", 0
    )
    if facts.teaches and declines_targets:
        return choose_defaults(replace(facts, teaches=False), start)
    if facts.asked.privacy.epsilon:
        return adjust(facts, draft, noise.choose_private_settings, noise.scale_private_settings)
    return draft


def adjust(facts: Facts, draft: Draft, *adjustments: Adjustment) -> Draft:
    """Apply adjustments in turn. Their modules name the origin of their choices."""
    for adjustment in adjustments:
        module = adjustment.__module__.rpartition(".")[2]
        draft = draft.apply(adjustment(facts, draft), f"adjustment {module}")
    return draft
