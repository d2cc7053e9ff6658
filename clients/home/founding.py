"""The binding of a state directory to one run and recipe. Any other recipe would misread its state.

founding.json = {"run": its name, "recipe_json": the recipe received, "sha256": of both, "version": of the format}

If the operator changes the rounds or limits of a pinned recipe, "pinned" holds the digest that the owner approved.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Mapping
from pathlib import Path

from symphony_fl.config.options import Recipe
from symphony_fl.config.received import NotPlainError, read_plain
from symphony_fl.errors import LocalError
from symphony_fl.storage.folders import read_file, write_atomically
from symphony_fl.storage.versions import add_version, check_version
from symphony_fl.stored.recipes import compute_stored_digest, is_flat_recipe

FOUNDING = "founding.json"
NOT_GREETED = "run: this agent has not joined a run with that name"
AGAIN = "restore it from a backup, or delete the state directory to restart this run"


class HomeError(LocalError, RuntimeError):
    """A state directory cannot be opened. The message names the file and the problem."""


def found(folder: Path, run: str, recipe_json: str, *, has_state: bool, pinned: str = "") -> None:
    """Bind a state directory to a run and its recipe, or update the recipe if `Recipe.can_resume` allows it.

    `pinned` is the owner's pin, which the caller has checked. It stays valid for the updated recipe.

    Raises
    ------
    HomeError
        The directory belongs to another run or recipe, or has saved state but lost its binding.
    """
    path = folder / FOUNDING
    founding = {"run": run, "recipe_json": recipe_json}
    if not os.path.lexists(path):
        if has_state:
            raise HomeError(f"{path}: missing, but the directory has saved state; {AGAIN}")
    elif (stored := read_founding(folder)) == founding:
        return
    elif stored["run"] != run or not _can_resume(recipe_json, stored["recipe_json"]):
        owner = "another recipe" if stored["run"] == run else f"run {stored['run']!r}"
        raise HomeError(
            f"{path}: this state directory belongs to {owner}, not to {run!r} with the received recipe",
            "run: the agent's state directory with that name belongs to another run or recipe",
        )
    elif read_plain(stored["recipe_json"], Recipe).to_json() == recipe_json:
        return  # the same settings; the owner may have pinned the digest of the stored text
    values = add_version(founding | {"sha256": _compute_checksum(founding)}, FOUNDING)
    if pinned and path.exists():
        values["pinned"] = pinned
    write_atomically(path, json.dumps(values, indent=1).encode())


def continues_pinned_recipe(folder: Path, digest: str, recipe_json: str) -> bool:
    """Return whether a recipe resumes this directory's run, and the owner approved that run by pinning `digest`."""
    if not digest or not os.path.lexists(folder / FOUNDING):
        return False
    stored = read_founding(folder)["recipe_json"]
    return _can_resume(recipe_json, stored) and digest in (
        read_plain(stored, Recipe).digest,
        compute_stored_digest(stored),
        json.loads(read_file(folder / FOUNDING)).get("pinned"),
    )


def _can_resume(received: str, stored: str) -> bool:
    """Return whether the recipe JSON `received` may resume a run of `stored`; False if either is rejected."""
    try:
        return read_plain(received, Recipe).can_resume(read_plain(stored, Recipe))
    except NotPlainError:
        return False


def read_founding(folder: Path) -> dict[str, str]:
    """Return the binding: {"run": its name, "recipe_json": the resolved recipe}.

    Raises
    ------
    HomeError
        The file is missing or corrupt.
    """
    path = folder / FOUNDING
    if not os.path.lexists(path):
        raise HomeError(f"{path}: missing; this agent has not joined a run yet", NOT_GREETED)
    try:
        values = json.loads(read_file(path))
        check_version(values, path, error=HomeError)
        founding = {name: str(values[name]) for name in ("run", "recipe_json")}
        has_checksum = "sha256" in values or not is_flat_recipe(founding["recipe_json"])
        if has_checksum and values["sha256"] != _compute_checksum(founding):
            raise ValueError("checksum mismatch")
    except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
        raise HomeError(f"{path}: corrupt ({error}); {AGAIN}") from None
    return founding


def _compute_checksum(founding: Mapping[str, str]) -> str:
    """Return the hexadecimal SHA-256 of the run's name and recipe, serialized as JSON with sorted keys."""
    return hashlib.sha256(json.dumps(founding, sort_keys=True).encode()).hexdigest()
