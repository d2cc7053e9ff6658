"""Values of Flower's run config and node config, which hold no lists."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable

from symphony_fl.config.explain import did_you_mean


def split_values(value: object) -> list[str]:
    """Return the comma-separated items of a value. A URL or an existing path is one item."""
    text = str(value)
    if "://" in text or os.path.exists(os.path.expanduser(text)):
        return [text]
    return [item.strip() for item in text.split(",") if item.strip()]


def describe_unknown_keys(keys: Iterable[str], known: Collection[str]) -> list[str]:
    """Return a warning for each key that is not read."""
    return [
        f"unknown key {key!r} has no effect{did_you_mean(key, known)}" for key in keys if key not in known
    ]
