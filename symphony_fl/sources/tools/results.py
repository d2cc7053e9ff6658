"""The values in a tool's result, which is JSON or plain text. Only their structure is read."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from symphony_fl.data.values import parse_nested
from symphony_fl.tools.evidence import list_leaves, list_words
from symphony_fl.tools.tool import Arguments

MAX_CHARACTERS = 65_536  # of a result that are read
MAX_VALUES = 2000
MAX_VALUE_CHARACTERS = 80
MAX_DEPTH = 6
_CODE = r"(?=[\w./-]{0,40}\d)\w(?:[\w./-]*\w)?"  # one token with a digit
_KEYED_CODE = re.compile(rf"\b([^\W\d]\w{{0,40}})[\"':=# ]{{1,4}}({_CODE})")


class Field(NamedTuple):
    """A value under its nearest key.

    Attributes
    ----------
    label : the first text of its record that is not a code, if any.
    is_id : whether it is the first code of its record.
    """

    key: str
    value: Any
    label: str = ""
    is_id: bool = False


def is_error(result: str) -> bool:
    """Return whether a result reports an exception, or a server's `isError`."""
    return result.startswith("{'error': ")


def is_data(result: str) -> bool:
    """Return whether a result is a list or an object, and not a message."""
    return _parse_data(result[:MAX_CHARACTERS].strip()) is not None


def mask_arguments(result: str, arguments: Arguments) -> str:
    """Return a result without the arguments that it repeats, whole or in part."""
    texts = list(map(str, list_leaves(arguments)))
    for text in sorted([*texts, *list_words(" ".join(texts))], key=len, reverse=True):
        result = re.sub(rf"(?i)(?<!\w){re.escape(text)}(?!\w)", "", result)
    return result


def list_fields(result: str) -> list[Field]:
    """Return the short texts and the integers of a result."""
    text = result[:MAX_CHARACTERS].strip()
    value = _parse_data(text)
    fields = _walk_json(value, "", MAX_DEPTH) if value else _split_text(text)
    usable = (one for one in fields if 0 < len(str(one.value)) <= MAX_VALUE_CHARACTERS)
    return list(islice((one for one in usable if str(one.value).isprintable()), MAX_VALUES))


def _parse_data(text: str) -> Any:
    # An MCP server sends each record of a list as a block of its own.
    return parse_nested("[" + text.replace("}\n{", "},{") + "]" if "}\n{" in text else text)


def _walk_json(value: Any, key: str, depth: int) -> Iterator[Field]:
    if isinstance(value, dict) and depth:
        scalars = {name: item for name, item in value.items() if type(item) in (str, int)}
        codes = [name for name, item in scalars.items() if re.fullmatch(_CODE, str(item))]
        label = next((str(item) for name, item in scalars.items() if name not in codes), "")
        for name, item in value.items():
            if name in scalars:
                yield Field(str(name), item, label[:MAX_VALUE_CHARACTERS], [name] == codes[:1])
            else:
                yield from _walk_json(item, str(name), depth - 1)
    elif isinstance(value, list) and depth:
        for item in value:
            yield from _walk_json(item, key, depth - 1)
    elif type(value) in (str, int):
        yield Field(key, value)


def _split_text(text: str) -> Iterator[Field]:
    """Yield the first code of each line, and the items of lines such as `key: a, b`."""
    lines = text.splitlines()
    for line in lines:
        if line.startswith("{") and (value := parse_nested(line)):  # structured content after a summary
            yield from _walk_json(value, "", MAX_DEPTH)
            continue
        if code := _KEYED_CODE.search(line):
            yield Field(code[1], code[2], is_id=True)
        key, _, items = line.rpartition(": ")
        for item in items.split(", ") if key or len(lines) == 1 else [items]:
            yield Field(key, re.sub(r"^([-*]|\[\w+\]) ", "", item.strip()))
