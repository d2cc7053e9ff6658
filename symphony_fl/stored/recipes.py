"""Stored recipes of any version, as today's values.

Release 0.1 listed the options of all components side by side. `recipes.json` holds its keys with their defaults.
Its settings are flat here: `{"exchange.eta": 1.5}`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from symphony_fl.config.explain import explain
from symphony_fl.config.layers import WANTED, ValueTypeError, chosen, is_section
from symphony_fl.config.learning import RequestsOptions
from symphony_fl.config.option import Options
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions
from symphony_fl.stored.added_options import (
    CHANGED_DEFAULTS,
    drop_added_options,
    fill_added_options,
    hash_values,
    read_version,
    walk_sections,
)
from symphony_fl.stored.models import CONVERTED_SMOLLM2

Settings = dict[str, Any]


def _move_keys(source: str, target: str, names: str) -> dict[str, str]:
    """Map `source.NAME` to `target.NAME` for each of the space-separated `names`."""
    return {f"{source}.{name}": f"{target}.{name}" for name in names.split()}


_RENAMED = {
    **_move_keys(
        "exchange",
        "exchange.rule",
        "alpha scaling momentum gamma combine eta keep window hops forwarding step pull",
    ),
    **_move_keys("exchange", "exchange.selection", "density schedule per_layer"),
    **_move_keys("exchange", "exchange.robust", "agreement trim"),
    **_move_keys(
        "async_gossip", "strategy", "max_staleness staleness_power deadline deadline_floor start_with"
    ),
    **_move_keys(
        "centralized",
        "strategy",
        "lag slack parts fanout send whole_every momentum chunk bandwidth tolerance chance_tolerance",
    ),
    "exchange.density_floor": "exchange.selection.schedule.floor",
    "exchange.density_decay": "exchange.selection.schedule.decay",
    "exchange.budget": "exchange.selection.schedule.bytes",
    "exchange.drift_target": "exchange.selection.schedule.target",
    "exchange.threshold": "exchange.selection.factor",
    "exchange.coding": "exchange.codec",
    "exchange.block": "exchange.codec.block",
    "exchange.clip": "exchange.robust.factor",
    "adversary.strength": "adversary.attack.strength",
    "clock.kind": "clock",
    "reward.shared": "reward.use",
    "selfplay.enabled": "selfplay",
    "selfplay.proposer": "selfplay",
}
# Every stored recipe has these keys. They tell one of version 1 from a recipe that a user wrote in JSON.
_STORED_KEYS = {
    "name",
    "description",
    "plugins",
    "agents_per_node",
    "adversary",
    "clock",
    "tracking",
    "limits",
}
# The first line of what `train` and `recipes --show` wrote up to release 0.5.
_SAVED_WITHOUT_VERSION = re.compile(r"\ufeff?# (symphony run recipe\.yaml|digest [0-9a-f]{16})\s*")


def is_stored_recipe(values: Mapping[str, Any]) -> bool:
    """Return whether a run has stored these values, instead of a user."""
    return "version" in values or values.keys() >= _STORED_KEYS or _is_flat(values)


def upgrade_recipe(values: dict[str, Any]) -> dict[str, Any]:
    """Return a stored recipe in today's sections, with its `version`. Raises ValueError if it cannot be read."""
    values = _translate_stored(values) if _is_flat(values) else values
    if _replace_removed_values(values):  # the agents' states hold the bootstrap
        with suppress(KeyError, TypeError, ValueError):  # validation reports a malformed value
            play = values["selfplay"]
            change = float(play["bootstrap"]) * float(play["bootstrap_rate"])
            play |= {"bootstrap": 0, "bootstrap_change": change}
    return values | {"version": read_version(values)}


def upgrade_recipe_file(values: dict[str, Any], first_line: str) -> dict[str, Any]:
    """Return the values of a YAML recipe, converted if a release saved it. Raises ValueError for a newer version."""
    if "extends" in values:
        return values
    if "version" in values:
        read_version(values)
        del values["version"]
    elif _SAVED_WITHOUT_VERSION.fullmatch(first_line):
        for kind, section in walk_sections(Recipe, values):
            section |= CHANGED_DEFAULTS.get(kind, {}) | section
        _replace_removed_values(values)
    return values


def _replace_removed_values(values: dict[str, Any]) -> bool:
    """Replace the settings that release 0.6 removed, in place. Return whether the bootstrap was part of round 1."""
    for kind, section in walk_sections(Recipe, values):
        if kind is RowsOptions and section.get("grammar") == "composed":
            section["grammar"] = "business"  # the same prompts, with more kinds of question
        if kind is RequestsOptions:
            section.pop("reply_kl", None)  # replies are no longer targets
    selfplay = values.get("selfplay")
    return isinstance(selfplay, dict) and bool(selfplay.pop("bootstrap_round", 0))


@cache
def _get_defaults() -> Settings:
    """Return every key of release 0.1 with its default."""
    return _flatten_sections(json.loads(Path(__file__).with_suffix(".json").read_bytes()))


def _flatten_sections(values: Mapping[str, Any]) -> Settings:
    """Turn `{"a": {"b": 1}}` into `{"a.b": 1}`. Deeper mappings, which 0.1 did not have, remain values."""
    settings: Settings = {}
    for name, value in values.items():
        if isinstance(value, Mapping):
            settings |= {f"{name}.{key}": inner for key, inner in value.items()}
        else:
            settings[name] = value
    return settings


def _is_flat(values: object) -> bool:
    """Return whether `values` is a complete recipe as release 0.1 stored it."""
    return (
        isinstance(values, dict)
        and "async_gossip" in values
        and _flatten_sections(values).keys() == _get_defaults().keys()
    )


def is_flat_recipe(text: str) -> bool:
    """Return whether a text is a recipe of release 0.1, whose state directories stored no checksum of it."""
    try:
        return _is_flat(json.loads(text))
    except ValueError, RecursionError:
        return False


def compute_stored_digest(text: str) -> str:
    """Return the digest that a valid recipe had when it was stored. A conversion changes it, but owners pinned it."""
    values = json.loads(text)
    if _is_flat(values):
        return hash_values(values)
    for removed in ("bootstrap_round", "reply_kl"):
        if values["selfplay"].get(removed) == 0:
            del values["selfplay"][removed]
    settings = {key: value for key, value in values.items() if key not in ("version", "stored_identity")}
    return hash_values(drop_added_options(Recipe, settings))


def _translate_stored(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the current recipe values for a `recipe.json` of release 0.1. Raises ValueError for an invalid value.

    The old digest becomes `stored_identity`, so the run's signed updates stay valid.
    """
    settings = _flatten_sections(values)
    if settings["model.name"] == "smollm2":  # the adapters were trained on other weights than today's
        settings["model.name"] = CONVERTED_SMOLLM2
    for key, default in _get_defaults().items():
        kind = type(default)
        if type(settings[key]) is not kind and (kind, type(settings[key])) != (float, int):
            raise ValueTypeError(key, settings[key], WANTED.get(kind, "a list"))
    return _translate_settings(settings) | {
        "version": 2,
        "stored_identity": hash_values(dict(values)),
    }


def _translate_settings(old: Settings) -> dict[str, Any]:
    """Return the complete, nested current recipe for all flat settings of 0.1. Raises ValueError."""
    new = {_RENAMED.get(key, key).removesuffix(".name"): value for key, value in old.items()}
    new |= {
        "model.name": old["model.name"],
        "memory": "episodic" if old["memory.capacity"] else "none",
        "curriculum.by": "cell",
        "selfplay": old["selfplay.proposer"] if old["selfplay.enabled"] else "none",
        "selfplay.most": 1.0,
        "selfplay.bootstrap": 0,  # it was part of round 1
        "selfplay.bootstrap_change": float(old["selfplay.bootstrap"] * old["learner.learning_rate"]),
        "selfplay.bootstrap_batch": old["learner.prompts"],
        "selfplay.bootstrap_rate": old["learner.learning_rate"],
        "exchange.rule.keep": float(old["exchange.keep"]),
        "exchange.selection.schedule.gain": old["exchange.density_decay"],
        # The threshold is now lowered by 3 for agents with different skills.
        "exchange.robust.agreement": old["exchange.agreement"] + 3.0 * (old["tasks.split"] == "disjoint"),
    }
    _drop_ineffective_settings(new)
    values = _nest_settings(Recipe, new)
    fill_added_options(Recipe, values)
    try:
        return Recipe.model_validate(values).model_dump()
    except ValidationError as error:
        raise ValueError(explain(error, Recipe, values)) from None


def _drop_ineffective_settings(new: Settings) -> None:
    """Remove or replace, in place, the translated settings that 0.1 ignored and that are now rejected."""
    plays = new["selfplay"] != "none"
    use = new["reward.use"]
    if plays:
        new |= {"curriculum": "learnability", "memory.replay": 0.0}
    if not plays or not new["selfplay.weight"]:
        use = new["reward.use"] = {"both": "baseline", "proposer": "off"}.get(use, use)
    shares = use != "off" and new["strategy"] in ("gossip", "async_gossip") and new["learner"] == "grpo"
    new["reward"] = "shared" if shares else "local"
    if new["strategy.send"] == "weights":
        del new["strategy.whole_every"]
    if new["learner.ratio"] != "truncated":
        del new["learner.ratio_cap"]
    if new["exchange.rule"] != "epidemic":
        del new["exchange.robust.agreement"]
    if new["exchange.robust"] != "none":
        del new["exchange.rule.combine"]
    if new["exchange.robust"] in ("median", "trimmed"):
        del new["exchange.rule.alpha"], new["exchange.rule.scaling"], new["exchange.rule.momentum"]
    if new["adversary.attack"] == "none" or not new["adversary.agents"]:
        del new["adversary.attack"], new["adversary.agents"]


def _nest_settings(schema: type[Options], settings: Settings, prefix: str = "") -> dict[str, Any]:
    """Nest flat dotted `settings` by the sections of `schema`, leaving out the options of unselected components."""
    values: dict[str, Any] = {}
    for name, field in schema.model_fields.items():
        key = prefix + name
        component = chosen(field)
        if component is None and is_section(field.annotation):
            values[name] = _nest_settings(field.annotation, settings, f"{key}.")
        elif component is not None and key in settings:
            try:
                options = _nest_settings(component.options_of(settings[key]), settings, f"{key}.")
            except KeyError:  # validation reports the unknown name
                options = {}
            values[name] = options | {"name": settings[key]}
        elif key in settings:
            values[name] = settings[key]
    return values
