"""The values in a tool's result, which is JSON or plain text."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from symphony_fl.data.values import parse_nested
from symphony_fl.sources.tools.words import split_name

MAX_CHARACTERS = 65_536  # of a result that are read
MAX_VALUES = 2000
MAX_VALUE_CHARACTERS = 80
MAX_DEPTH = 6
LABELS = ("name", "title", "label", "subject")
_ID_WORDS = ("id", "uuid", "ref")
_ID = re.compile(r"\b((?:\w{1,40}_)?(?:id|uuid|ref))\b[\"':=# ]{1,4}((?=[\w-]{0,40}\d)[\w-]+)", re.IGNORECASE)
_FAILURE = re.compile(
    r"\W*(error\b(?!\W*(null|none|false))|unknown\b|invalid\b|failed\b|no (match|result|such))|.{0,60}\bnot found",
    re.IGNORECASE,
)


class Field(NamedTuple):
    """A value under its nearest key. `label` is the name of its record, if that has one."""

    key: str
    value: Any
    label: str = ""


def is_id(name: str) -> bool:
    """Return whether a key or a parameter names an identifier."""
    return any(word in _ID_WORDS for word in split_name(name)[-1:])


def is_failure(result: str) -> bool:
    """Return whether a result is an error, or reports that nothing was found."""
    return result.strip() == "[]" or bool(_FAILURE.match(result))


def parse_records(result: str) -> Any:
    """Return the value of a result in JSON; None for plain text."""
    text = result[:MAX_CHARACTERS].strip()
    # An MCP server sends each record of a list as a block of its own.
    return parse_nested(text) or parse_nested("[" + text.replace("}\n{", "},{") + "]")


def list_fields(result: str) -> list[Field]:
    """Return the short texts and the integers of a result."""
    value = parse_records(result)
    fields = _walk_json(value, "", "", MAX_DEPTH) if value else _split_text(result[:MAX_CHARACTERS].strip())
    usable = (one for one in fields if 0 < len(str(one.value)) <= MAX_VALUE_CHARACTERS)
    return list(islice((one for one in usable if str(one.value).isprintable()), MAX_VALUES))


def _walk_json(value: Any, key: str, label: str, depth: int) -> Iterator[Field]:
    if isinstance(value, dict) and depth:
        label = next((value[one] for one in LABELS if isinstance(value.get(one), str)), "")
        for name, item in value.items():
            yield from _walk_json(item, str(name), label[:MAX_VALUE_CHARACTERS], depth - 1)
    elif isinstance(value, list) and depth:
        for item in value:
            yield from _walk_json(item, key, "", depth - 1)
    elif type(value) in (str, int):
        yield Field(key, value, label)


def _split_text(text: str) -> Iterator[Field]:
    """Yield the ids of a text, or else the items of lines such as `key: a, b`."""
    lines = text.splitlines()
    for line in lines:
        if ids := _ID.findall(line):
            yield from (Field(key, value) for key, value in ids)
            continue
        key, _, items = line.rpartition(": ")
        for item in items.split(", ") if key or len(lines) == 1 else [items]:
            yield Field(key, re.sub(r"^([-*]|\[\w+\]) ", "", item.strip()))
