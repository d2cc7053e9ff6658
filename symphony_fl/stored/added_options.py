"""Versions of the stored recipe, and the options that older recipes lack.

A stored recipe lists every option, so a changed default never affects it. A new option needs an entry in `ADDED`
with the value that preserves the earlier behaviour. Recipes that lack the option take that value, and digests omit
it, so stored runs, state directories and pins stay valid. tests/config/test_versions.py enforces this.

Version 1 has no `version` key, and all of its settings identify the run. Since version 2, only the settings in
`Recipe.identity` do. Increase `VERSION` when stored values change their meaning, not for a new option.
Recipes of release 0.1 precede version 1; `recipes.py` translates them.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from copy import deepcopy
from functools import cache
from typing import Any, get_args

from symphony_fl.config.cohorts import CohortModel, CohortOptions
from symphony_fl.config.exchange import EpidemicOptions, ExchangeOptions, TreeOptions
from symphony_fl.config.layers import chosen, is_section
from symphony_fl.config.learning import (
    AdapterOptions,
    CellsOptions,
    GRPOOptions,
    ModelOptions,
    RequestsOptions,
    SelfPlayOptions,
    TaskOptions,
    TRLOptions,
)
from symphony_fl.config.limits import LimitOptions
from symphony_fl.config.option import Chosen, Options
from symphony_fl.config.privacy import PrivacyOptions
from symphony_fl.config.rows import RowsOptions
from symphony_fl.config.strategy import FedAvgOptions
from symphony_fl.config.tracking import TrackingOptions
from symphony_fl.storage.versions import VERSIONS

VERSION = VERSIONS["recipe.json"]

# Append only: stored digests depend on these values.
ADDED: dict[type[Options], dict[str, Any]] = {
    ModelOptions: {"revision": "", "autocast": False},
    AdapterOptions: {"layers": 0},
    GRPOOptions: {
        "optimizer": "adamw",
        "backtrack": False,
        "one_component": False,
        "weights": [],
        "supervised": 0,
        "supervised_weight": 1.0,
        "adjust_logits": False,
        "schedule": "constant",
        "warmup": 0,
        "kl_correction": False,
        "kl_reference": "base",
        "truncation_penalty": 0.0,
        "supervise": "all",
        "objective": "reward",
        "explore": 0,
        "interpolation": 1.0,
    },
    TRLOptions: {
        "config": {
            "loss_type": "auto",
            "importance_sampling_level": "token",
            "delta": 0.0,
            "sapo_temperature_neg": 1.05,
            "sapo_temperature_pos": 1.0,
            "vespo_k_neg": 3.0,
            "vespo_k_pos": 2.0,
            "vespo_lambda_neg": 2.0,
            "vespo_lambda_pos": 3.0,
            "mask_truncated_completions": False,
            "top_entropy_quantile": 1.0,
            "entropy_coef": 0.0,
            "off_policy_mask_threshold": 0.0,
            "use_bias_correction_kl": False,
            "per_device_train_batch_size": 0,
            "gradient_checkpointing": False,
        }
    },
    PrivacyOptions: {
        "epsilon": 0.0,
        "delta": 1e-5,
        "unit": "",
        "units": 0,
        "noise": 1.0,
        "clip": 1.0,
        "canaries": 0,
        "layers": 1.0,
        "whiten": 0,
        "warm_start": 0,
        "plan_epsilon": 0.0,
    },
    CohortOptions: {"models": [], "share": 0},
    CohortModel: {
        "name": "",
        "revision": "",
        "quantization": "none",
        "dtype": "float32",
        "learning_rate": 0.0,
        "warmup": -1,
        "supervise": "",
    },
    ExchangeOptions: {"relay": ""},
    EpidemicOptions: {"decay": 0.0, "match_rate": False},
    TreeOptions: {"match_rate": False},
    FedAvgOptions: {"dtype": "float32"},
    SelfPlayOptions: {"bootstrap_change": 0.0},
    RequestsOptions: {"bootstrap": 192, "fraction": 0.5},
    CellsOptions: {"agreement": 0.5},
    LimitOptions: {"threads": 0, "memory": "auto", "minutes": 0.0, "divergence": "continue"},
    TrackingOptions: {"completions": 0, "checkpoints": 0},
    TaskOptions: {
        "tests": [],
        "validation": 0,
        "validate_every": 1,
        "patience": 0,
        "order": "random",
        "tool_format": "text",
    },
    RowsOptions: {
        "files": [],
        "config": "",
        "test": "",
        "test_split": "test",
        "template": "",
        "labels": [],
        "levels": "none",
        "multiline": False,
        "partition": "none",
        "partition_by": "",
        "concentration": 0.5,
        "rewards": [],
        "reward_weights": [],
        "reward_range": [0.0, 1.0],
        "documents": False,
        "passage_words": 60,
        "description": "",
        "examples": [],
        "layout": "plain",
        "unlabelled": "",
        "questions": "",
        "shapes": [],
        "writer": "",
        "kind": "",
        "linking": "words",
        "exclude": [],
        "reveal": [],
        "foreign_keys": [],
        "grammar": "templates",
        "candidates": 0,
        "cells": "real",
        "env": "",
        "tools": [],
        "episodes": "plain",
        "kinds": [],
        "generated_tasks": 0,
        "max_turns": 6,
        "turn_tokens": 96,
        "observation_tokens": 200,
        "tool_seconds": 30.0,
        "warm_start": 0,
        "warm_start_tools": "own",
        "public": False,
        "label_map": [],
        "checks": False,
    },
}

# The defaults up to release 0.5, whose saved `recipe.yaml` omitted them. List a default here when you change it.
CHANGED_DEFAULTS: dict[type[Options], dict[str, Any]] = {
    RequestsOptions: {"group": 3, "weight": 0.4, "unserved": 0.1, "incomplete": 0.05},
    RowsOptions: {
        "layout": "plain",
        "linking": "words",
        "grammar": "templates",
        "candidates": 0,
        "episodes": "plain",
    },
}


def read_version(values: dict[str, Any]) -> int:
    """Return a stored or received recipe's format version, by default 1. Raises ValueError if it is unsupported."""
    version = values.get("version", 1)
    if type(version) is not int or not 1 <= version <= VERSION:
        raise ValueError(
            f"version = {version!r:.40}: this release reads recipe versions 1 to {VERSION}; upgrade symphony-fl"
        )
    return version


@cache
def get_added_options(schema: type[Options]) -> dict[str, Any]:
    """Return the options that `schema` and its bases gained later, with the values that preserve old behaviour."""
    return {name: value for base in reversed(schema.__mro__) for name, value in ADDED.get(base, {}).items()}


def walk_sections(schema: type[Options], values: Any) -> Iterator[tuple[type[Options], dict[str, Any]]]:
    """Yield each section of nested `values` with its class, parents first. Malformed ones are left to validation."""
    if not isinstance(values, dict):
        return
    yield schema, values
    for name, kind in _list_subsections(schema):
        value = values.get(name)
        if isinstance(kind, Chosen):
            try:
                kind = kind.options_of(values[name]["name"])
            except KeyError, TypeError:
                continue
        for section in value if isinstance(value, list) else [value]:
            yield from walk_sections(kind, section)


@cache
def _list_subsections(schema: type[Options]) -> list[tuple[str, type[Options] | Chosen]]:
    """Return the fields that hold a section, a list of sections or a component."""
    kinds = (
        (name, chosen(field) or (get_args(field.annotation) or (field.annotation,))[0])
        for name, field in schema.model_fields.items()
    )
    return [(name, kind) for name, kind in kinds if isinstance(kind, Chosen) or is_section(kind)]


def fill_added_options(schema: type[Options], values: Any) -> None:
    """Add the options that an older recipe lacks, in place."""
    for kind, section in walk_sections(schema, values):
        for name, value in get_added_options(kind).items():
            section.setdefault(name, deepcopy(value))


def drop_added_options(schema: type[Options], values: dict[str, Any]) -> dict[str, Any]:
    """Delete each option at any depth that has its value in `ADDED`, and return `values`."""
    for kind, section in reversed(list(walk_sections(schema, values))):
        for name, value in get_added_options(kind).items():
            if name in section and section[name] == value:
                del section[name]
    return values


def dump_stable(options: Options) -> dict[str, Any]:
    """Return `options.model_dump()` without the added options that have their behaviour-preserving value."""
    return drop_added_options(type(options), options.model_dump())


def hash_values(values: dict[str, Any]) -> str:
    """Return the first 16 hex digits of the SHA-256 of the values' canonical JSON."""
    return hashlib.sha256(json.dumps(values, sort_keys=True, separators=(",", ":")).encode()).hexdigest()[:16]


def is_unset(options: Options, name: str) -> bool:
    """Return whether an option has its default, or the value that recipes stored while that was the default."""
    schema = type(options)
    default = schema.model_fields[name].get_default(call_default_factory=True)
    return getattr(options, name) in (default, CHANGED_DEFAULTS.get(schema, {}).get(name, default))


def list_implied_params() -> set[tuple[str, str]]:
    """Return the names and values of the parameters that older runs in a tracking store lack."""
    return {(name, str(value)) for options in ADDED.values() for name, value in options.items()}
