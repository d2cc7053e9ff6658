"""Values of Flower's run config and node config, which hold no lists."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable

from symphony_fl.config.explain import did_you_mean


def split_values(value: object) -> list[str]:
    """Return the comma-separated items of a value. A URL is one item, and so is an existing path with commas."""
    text = str(value)
    if "://" in text:
        return [text]
    parts = text.split(",")
    items = []
    while parts:
        count = next(
            (end for end in range(len(parts), 1, -1) if _names_file(",".join(parts[:end]).strip())), 1
        )
        items.append(",".join(parts[:count]).strip())
        parts = parts[count:]
    return list(filter(None, items))


def _names_file(item: str) -> bool:
    """Return whether an item of the form `[NAME=]PATH[:MEMBER]` has an existing path."""
    path = re.sub(r"^[\w-]+=|:\w+$", "", item)
    return any(os.path.exists(os.path.expanduser(one)) for one in (item, path))


def describe_unknown_keys(keys: Iterable[str], known: Collection[str]) -> list[str]:
    """Return a warning for each key that is not read."""
    return [
        f"unknown key {key!r} has no effect{did_you_mean(key, known)}" for key in keys if key not in known
    ]
