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

from symphony_fl.learning.environments.servers.settings import VARIABLE, ServerSettings, expand_variables

MASK = "***"
MIN_NAMED_LENGTH = 4  # of a value whose name marks it as a secret
MIN_LENGTH = 12  # of any other; shorter ones are usually settings, such as "production"
_SECRET_NAME = re.compile(r"key|token|secret|pass|pwd|auth|cred|cookie|header|sig", re.IGNORECASE)
_PASSWORD = re.compile(r"://[^/:@\s]*:([^/\s]+)@")
_ASSIGNMENT = re.compile(r"([\w-]+)=([^&;\s]+)")


class Secrets:
    """The secrets of one server."""

    def __init__(self, settings: ServerSettings) -> None:
        spellings = set()
        for name, value in _list_candidates(settings):
            shortest = MIN_NAMED_LENGTH if _SECRET_NAME.search(name) else MIN_LENGTH
            is_path = os.path.isabs(value) and (os.path.exists(value) or not _SECRET_NAME.search(name))
            if len(value) >= shortest and not is_path:
                spellings |= {value, unquote(value), quote(value, safe=""), json.dumps(value)[1:-1]}
        self._spellings = sorted(spellings, key=lambda text: (-len(text), text))

    def mask(self, value: Any) -> Any:
        """Return a text or a JSON value without the secrets."""
        if isinstance(value, dict):
            return {key: self.mask(item) for key, item in value.items()}
        if isinstance(value, list):
            return list(map(self.mask, value))
        for secret in self._spellings if isinstance(value, str) else ():
            value = value.replace(secret, MASK)
        return value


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
        yield "", segment
