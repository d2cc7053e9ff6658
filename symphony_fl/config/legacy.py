"""Translation of release 0.1's recipes, whose sections listed the options of all components side by side.

`legacy.json` holds that release's defaults and bundled recipes. Settings are flat here: `{"exchange.eta": 1.5}`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

import yaml
from pydantic import ConfigDict, TypeAdapter, ValidationError

from symphony_fl.config.explain import explain
from symphony_fl.config.layers import WANTED, ValueTypeError, chosen, is_section
from symphony_fl.config.option import Options, get_options
from symphony_fl.config.options import Recipe
from symphony_fl.config.versions import fill_added_options

Settings = dict[str, Any]
LEGACY_SMOLLM2 = "smollm2-gguf"


def _move_keys(source: str, target: str, names: str) -> dict[str, str]:
    """Map `source.NAME` to `target.NAME` for each of the space-separated `names`."""
    return {f"{source}.{name}": f"{target}.{name}" for name in names.split()}


RENAMED = {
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
_NUMBER_LISTS = {
    "topology.edges": list[list[int]],
    "adversary.agents": list[int],
    "clock.availability": list[float],
}


@cache
def read_release() -> dict[str, dict[str, Any]]:
    """Return the `defaults` and `recipes` of release 0.1. Callers must not change them."""
    release: dict[str, dict[str, Any]] = json.loads(Path(__file__).with_suffix(".json").read_bytes())
    return release


@cache
def get_defaults() -> Settings:
    """Return every key of release 0.1 with its default."""
    return flatten_sections(read_release()["defaults"])


def flatten_sections(values: Mapping[str, Any]) -> Settings:
    """Turn `{"a": {"b": 1}}` into `{"a.b": 1}`. Deeper mappings, which 0.1 did not have, remain values."""
    settings: Settings = {}
    for name, value in values.items():
        if isinstance(value, Mapping):
            settings |= {f"{name}.{key}": inner for key, inner in value.items()}
        else:
            settings[name] = value
    return settings


def is_stored_legacy(values: object) -> bool:
    """Return whether `values` is a complete recipe as release 0.1 stored it."""
    return (
        isinstance(values, dict)
        and "async_gossip" in values
        and flatten_sections(values).keys() == get_defaults().keys()
    )


def compute_legacy_digest(text: str) -> str:
    """Return the digest that release 0.1 gave a stored recipe, or "" for any other text."""
    try:
        values = json.loads(text)
    except (ValueError, RecursionError):
        return ""
    if not is_stored_legacy(values):
        return ""
    return hashlib.sha256(json.dumps(values, sort_keys=True, separators=(",", ":")).encode()).hexdigest()[:16]


def translate_stored(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the current recipe values for a `recipe.json` of release 0.1. Raises ValueError for an invalid value.

    The old digest becomes `stored_identity`, so the run's signed updates stay valid.
    """
    settings = flatten_sections(values)
    if settings["model.name"] == "smollm2":  # the adapters were trained on other weights than today's
        settings["model.name"] = LEGACY_SMOLLM2
    return translate_settings(settings) | {
        "version": 2,
        "stored_identity": compute_legacy_digest(json.dumps(values)),
    }


def translate_settings(settings: Settings) -> dict[str, Any]:
    """Return the complete, nested current recipe for flat 0.1 `settings`. Raises ValueError for an invalid value."""
    old = get_defaults() | {key: convert_value(key, value) for key, value in settings.items()}
    new = {RENAMED.get(key, key).removesuffix(".name"): value for key, value in old.items()}
    new |= {
        "model.name": old["model.name"],
        "memory": "episodic" if old["memory.capacity"] else "none",
        "curriculum.by": "cell",
        "selfplay": old["selfplay.proposer"] if old["selfplay.enabled"] else "none",
        "selfplay.most": 1.0,
        "selfplay.bootstrap_round": int(old["selfplay.bootstrap"] > 0),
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


def convert_value(key: str, value: Any) -> Any:
    """Convert a value to its dotted key's type as leniently as release 0.1 did. Raises ValueTypeError."""
    kind: Any = type(get_defaults()[key])
    if key == "reward.shared" and value is False:  # YAML's reading of `off`
        return "off"
    try:
        if kind is not list:
            return value if type(value) is kind else _build_adapter(kind).validate_python(value)
        items = yaml.load(value, yaml.BaseLoader) if isinstance(value, str) else value
        return _build_adapter(_NUMBER_LISTS.get(key, list[str])).validate_python(items)
    except (ValidationError, yaml.YAMLError, RecursionError):
        raise ValueTypeError(key, value, WANTED.get(kind, "a list, such as [a,b]")) from None


@cache
def _build_adapter(kind: Any) -> TypeAdapter[Any]:
    """Return a cached pydantic validator of the type `kind` that also accepts numbers as strings."""
    return TypeAdapter(kind, config=ConfigDict(coerce_numbers_to_str=True))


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
    for name, field in get_options(schema).items():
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
