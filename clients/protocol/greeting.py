"""The server's handshake, validated in full before anything is written to disk."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

from flwr.app import RecordDict

from clients.protocol.messages import CONFIG, NONCE, MessageError, check_protocol, config_value
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.identity.proof_of_possession import NONCE_BYTES

RUN_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")


@dataclass(frozen=True)
class Greeting:
    """A handshake: the run's name, its validated recipe, and the nonce that the agent must sign."""

    run: str
    recipe: Recipe
    nonce: bytes


def read_greeting(
    content: RecordDict, allowed: Allowed | None, choose: Callable[[str, Recipe], Recipe] | None = None
) -> Greeting:
    """Parse and validate the server's handshake.

    Parameters
    ----------
    allowed : the local resources that the recipe may use; None if the local user wrote the recipe
    choose : returns the recipe of the agent's cohort, given the run's name and recipe

    Raises
    ------
    MessageError, RecipeError
        Names the field and its allowed values.
    """
    check_protocol(content)
    recipe = recipe_from_json(config_value(content, "recipe", str), files=allowed is None)
    digest = config_value(content, "digest", str)
    if digest != recipe.digest:
        raise RecipeError(
            f"digest = {digest!r:.80}: must be {recipe.digest!r}, the digest of the received recipe"
        )
    run = config_value(content, "run", str)
    if choose is not None:
        recipe = choose(run, recipe)
    if allowed is not None:
        allowed.check(recipe)
    check_recipe(recipe)
    nonce = config_value(content, NONCE, bytes)
    if len(nonce) != NONCE_BYTES:
        raise MessageError(f"{CONFIG}.{NONCE}: {len(nonce)} bytes, must be {NONCE_BYTES}")
    return Greeting(run, recipe, nonce)


def check_run_name(run: str) -> str:
    """Return the run's name if it is a valid directory name, as devices require; otherwise raise MessageError."""
    if not RUN_NAME.fullmatch(run):
        raise MessageError(f"{CONFIG}.run = {run!r:.200}: must be 1 to 128 letters, digits, '.', '_' and '-'")
    return run
