"""The stored settings of a device's owner, as they apply to the process of its agent."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from symphony_fl.build.local_data import set_bindings
from symphony_fl.build.resources import set_local_resources
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.resources import read_resources
from symphony_fl.edge.bindings import read_bindings
from symphony_fl.learning.model.checkpoint_options import add_cached_commits
from symphony_fl.learning.privacy.budget import read_budget


def apply_settings(device: Path, models: Iterable[str], sources: Iterable[str]) -> Allowed:
    """Give this process the owner's files and resources, and return what a received recipe may use."""
    bindings = read_bindings(device)
    set_bindings(bindings)
    set_local_resources(replace(read_resources(device), at_once=1), private=True)
    unit = read_budget(device).required_unit
    return Allowed(add_cached_commits(models), frozenset(sources), bindings, unit)
