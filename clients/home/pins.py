"""The device owner's requirements for every run, stored in `peers.json`.

    {"agents": {"0": "did:key:z6Mk...", "1": "did:key:z6Mk..."},    every agent's did:key, its own included
     "version": 1,                                                 optional: the format's version
     "encryption": "edge",                                         optional: runs without it are rejected
     "recipe": "0123456789abcdef"}                                 optional: digest of the only recipe that is accepted

Recipe and roster come through the SuperLink, so its operator could substitute them, but cannot reach this file.
Without the file, the first key received for each agent is pinned.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.errors import LocalError
from symphony_fl.identity.did_key import IdentityError, public_key_from_did
from symphony_fl.identity.key_agreement import agreement_public_key
from symphony_fl.identity.key_file import PINS_FILE
from symphony_fl.storage.folders import read_file
from symphony_fl.storage.versions import check_version

_KEYS = {"agents", "encryption", "recipe", "version"}


class PinsError(LocalError, RuntimeError):
    """The pins are unreadable, or a run violates them. The message names the field and the problem."""


@dataclass(frozen=True)
class Pins:
    """The pinned did:keys by agent, and the required encryption and recipe digest (empty if not pinned)."""

    agents: dict[int, str]
    encryption: str
    recipe: str
    source: str

    def check(self, recipe_json: str) -> None:
        """Raise PinsError unless a received recipe has the encryption and the digest that the owner requires."""
        recipe = recipe_from_json(recipe_json)
        if self.encryption and recipe.exchange.encryption != self.encryption:
            raise PinsError(
                f"the received recipe has exchange.encryption = {recipe.exchange.encryption!r}, "
                f"but {self.source} requires {self.encryption!r}",
                f"exchange.encryption = {recipe.exchange.encryption!r}: the device's owner requires a "
                "different setting",
            )
        if self.recipe and recipe.digest != self.recipe:
            raise PinsError(
                f"the received recipe has digest {recipe.digest}, but {self.source} requires {self.recipe}",
                f"recipe: digest {recipe.digest} does not match the recipe pinned by the device's owner",
            )


def read_pins(home: Path) -> Pins | None:
    """Read the owner's required peer keys, encryption and recipe digest from `peers.json`; None without that file.

    Raises
    ------
    PinsError
        The file is unreadable or invalid.
    """
    path = home / PINS_FILE
    if not os.path.lexists(path):
        return None
    try:
        values = json.loads(read_file(path))
    except OSError as error:
        raise PinsError(f"{path}: cannot be read ({error.strerror})") from None
    except (ValueError, RecursionError) as error:
        raise PinsError(f"{path}: not JSON ({error})") from None
    check_version(values, path, error=PinsError)
    if not isinstance(values, dict) or not set(values) <= _KEYS or "agents" not in values:
        raise PinsError(
            f"{path}: must be an object with the key agents, and optionally encryption and recipe"
        )
    encryption = values.get("encryption", "")
    recipe = values.get("recipe", "")
    if encryption not in ("", "edge"):
        raise PinsError(f"{path}: encryption = {encryption!r}: must be 'edge' or left out")
    if not isinstance(recipe, str):
        raise PinsError(f"{path}: recipe = {recipe!r}: must be the digest of a recipe, 16 hex digits")
    return Pins(_parse_agents(path, values["agents"]), encryption, recipe, str(path))


def _parse_agents(path: Path, values: Any) -> dict[int, str]:
    """Parse {agent id: did:key} from the file `path`. Raises PinsError for an invalid or duplicate id or key."""
    if not isinstance(values, dict):
        raise PinsError(f"{path}: agents: must map agent numbers to did:keys")
    agents: dict[int, str] = {}
    for agent_id, did in values.items():
        try:
            agreement_public_key(public_key_from_did(str(did)))
            agents[int(agent_id)] = str(did)
        except (IdentityError, ValueError) as error:
            raise PinsError(f"{path}: agents.{agent_id}: {error}") from None
    if len(set(agents.values())) != len(values):
        raise PinsError(f"{path}: agents: contains a duplicate number or key")
    return agents
