"""The defaults of `symphony train`, one YAML file per kind of task. Rates are those of a small model.

A file has named parts, each with its `values`, its `reason`, and `when` it applies in words. Sources and adjustments
select the parts, and `docs/defaults.md` lists them.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from symphony_fl.training.choices import Choice

PRESETS = ("general", "text", "labels", "json", "reward", "sql", "tools", "documents", "private")


@dataclass(frozen=True)
class Part:
    """Options by dotted key that apply together."""

    when: str
    values: dict[str, Any]
    reason: str


@cache
def read_preset(name: str) -> dict[str, Part]:
    """Return a preset's parts by name."""
    text = Path(__file__).with_name(f"{name}.yaml").read_text(encoding="utf-8")
    return {part: Part(**fields) for part, fields in yaml.safe_load(text).items()}


def select_parts(preset: str, *names: str) -> list[Choice]:
    """Return the choices of these parts of a preset."""
    parts = [read_preset(preset)[name] for name in names]
    return [
        Choice(key, value, part.reason, f"preset {preset}")
        for part in parts
        for key, value in part.values.items()
    ]
