"""The secrets in a server's settings, which are masked in all that it returns."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from symphony_fl.tools.servers.settings import VARIABLE, ServerSettings, expand_variables

MASK = "***"
MIN_LENGTH = 4
LONG = 12  # characters; a shorter secret is not masked within a longer word or number
SWITCHES = frozenset(("true", "false", "none", "null", "enabled", "disabled"))
# The end of a name says what its value is: API_KEY is a secret, but KEY_FILE and AUTH_MODE are settings.
_SECRET_NAME = re.compile(
    r"secret|passw|passphrase|credential|authorization|cookie"
    r"|(keys?|token|pass|pwd?|auth|creds?|headers?|sig|signature|(?<![a-z])(pin|pat))[\W\d_]*$",
    re.IGNORECASE,
)
# A random text, under any name: a long run of letters and digits, or a UUID.
_RANDOM = re.compile(r"(?=[a-z]*\d)[a-z\d]{12}|[a-z]{20}|[\da-f]{8}(-[\da-f]{4}){3}", re.IGNORECASE)
_PASSWORD = re.compile(r"://[^/:@\s]*:([^/\s]+)@")
_ASSIGNMENT = re.compile(r"([\w-]+)=([^&;\s]+)")


class Secrets:
    """The secrets of one server."""

    def __init__(self, settings: ServerSettings) -> None:
        spellings = set()
        for name, value in _list_candidates(settings):
            if _is_secret(name, value):
                spellings |= {value, unquote(value), quote(value, safe=""), json.dumps(value)[1:-1]}
        ordered = sorted(spellings, key=lambda text: (-len(text), text))
        self._patterns = [re.compile(_build_pattern(text)) for text in ordered]

    def mask(self, value: Any) -> Any:
        """Return a text or a JSON value without the secrets."""
        if isinstance(value, dict):
            return {key: self.mask(item) for key, item in value.items()}
        if isinstance(value, list):
            return list(map(self.mask, value))
        for pattern in self._patterns if isinstance(value, str) else ():
            value = pattern.sub(MASK, value)
        return value


def _is_secret(name: str, value: str) -> bool:
    """Return whether a value's name or form marks it as a secret."""
    if len(value) < MIN_LENGTH or value.casefold() in SWITCHES:
        return False
    if _SECRET_NAME.search(name):
        return not (os.path.isabs(value) and os.path.exists(value))
    return bool(_RANDOM.search(value)) and not os.path.isabs(value)


def _build_pattern(secret: str) -> str:
    """Return the pattern of a secret. A short one may follow an escape, such as a line break in JSON."""
    text = re.escape(secret)
    return text if len(secret) >= LONG else rf"(?:(?<![^\W_])|(?<=\\[nrt])|(?<=%\w\w)){text}(?![^\W_])"


def _list_candidates(settings: ServerSettings) -> Iterator[tuple[str, str]]:
    """Yield each value that may be a secret, after its name."""
    flags = [(flag, value) for flag, value in pairwise(settings.args) if flag.startswith("-")]
    named = [pair for pair in flags if _SECRET_NAME.search(pair[0])]
    for name, text in (*settings.env.items(), *settings.headers.items(), *named):
        value = expand_variables(text, Path("/"))
        yield name, value
        yield name, value.rpartition(" ")[2]  # the token after "Bearer"
    for text in settings.list_texts():
        yield from ((name, os.environ.get(name, "")) for name, _ in VARIABLE.findall(text))
        value = expand_variables(text, Path("/"))
        yield from (("password", password) for password in _PASSWORD.findall(value))
        yield from _ASSIGNMENT.findall(value)
    for segment in expand_variables(settings.url, Path("/")).split("/")[3:]:
        yield "key" if len(segment) >= LONG else "", segment  # a hosted server's address may be its only key
