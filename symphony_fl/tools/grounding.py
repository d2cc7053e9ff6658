"""Checks of a call's arguments against the conversation. A value that nobody stated is left out.

A value is stated if the conversation has most of its words, or their initials. One in other words, such as USD for
"dollars", counts if the model is nearly certain of it, since a guess is rarely that probable. A date, a time or a large
number that the model has misread is replaced by the library's reading.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Protocol

from symphony_fl.tools.evidence import NUMBER, Evidence, list_leaves, list_words
from symphony_fl.tools.schemas import is_nullable, simplify_schema
from symphony_fl.tools.tool import Arguments, Signature

CERTAIN = 0.8  # probability of a value in other words
QUALIFIED = 0.5  # probability of a stated value with an addition after a comma, such as a city's state
COMPOSED_WORDS = 4  # from which a text is the model's own work, such as a query or a message
LARGE_NUMBER = 100  # from which small models misread a number in words
UNIT_FACTORS = (100, 1000)  # by which such a number may be converted, as to cents
MOMENT = re.compile(
    r"(?=.)(?P<day>\d{4}-\d\d-\d\d)?(?:(?P<gap>^|[T ])(?P<time>\d\d?:\d\d)(?P<rest>:\d\d\S*)?)?"
)
_NO_DAY = "0000-00-00"


class Author(Protocol):
    """The model that wrote a call."""

    def rate(self, name: str, value: object, *, with_name: bool) -> float:
        """Return the probability with which it wrote a parameter's value, and optionally its name."""

    def choose(self, before: Arguments, name: str, values: Sequence[str]) -> str:
        """Return the likeliest of several values for a parameter, after some arguments."""


class CheckedCall:
    """The result of checking the `written` arguments of a tool.

    Attributes
    ----------
    arguments : those that pass.
    missing : the required parameters without a stated value.
    is_inferred : whether a value passes only by its probability, or a parameter is not the tool's.
    """

    def __init__(self, evidence: Evidence, author: Author, tool: Signature, written: Arguments) -> None:
        self.tool = tool
        self.arguments: Arguments = {}
        self.is_inferred = False
        self._evidence = evidence
        self._author = author
        self.written = written
        self._taken: set[str] = set()  # the dates and times of earlier arguments
        schemas = tool["parameters"]["properties"]
        self._required = tool["parameters"].get("required", ())
        for name, value in written.items():
            is_offered = (
                name in schemas or name in self._required or tool["parameters"].get("additionalProperties")
            )
            self.is_inferred |= not is_offered
            if is_offered and (value not in (None, "") or name in self._required):
                self._add(name, value, simplify_schema(schemas.get(name), value))
        for name in self._required:
            schema = schemas.get(name, {})
            if name not in self.arguments and "default" in schema:
                self.arguments[name] = schema["default"]
            elif name not in self.arguments and is_nullable(schema):
                self.arguments[name] = None
            elif name not in written and schema.get("format") == "date":
                self._add(name, _NO_DAY, schema)
        self.missing = [name for name in self._required if name not in self.arguments]

    def is_copied(self, name: str) -> bool:
        """Return whether an argument is in the conversation's own words, probable, and unlike the others."""
        value = self.arguments.get(name)
        if value is None or list(self.arguments.values()).count(value) > 1:
            return False
        leaves = list(list_leaves(value))
        rates = (
            self._author.rate(name, leaf, with_name=False) for leaf in list_leaves(self.written.get(name))
        )
        return (
            bool(leaves) and all(self._is_mentioned(name, leaf) for leaf in leaves) and min(rates) >= CERTAIN
        )

    def _add(self, name: str, value: Any, schema: Mapping[str, Any]) -> None:
        value = _convert(value, schema)
        if "enum" not in schema:
            if isinstance(value, str) and schema.get("format") == "date" and not MOMENT.fullmatch(value):
                value = _NO_DAY
            value = self._correct_number(self._correct_moment(name, value))
        if self._is_stated(name, value, schema):
            self.arguments[name] = self._correct_zone(value) if schema.get("format") == "date-time" else value

    def _correct_zone(self, value: Any) -> Any:
        """Return a time in this machine's zone instead of UTC, unless the conversation mentions that."""
        if str(value).endswith("Z") and not re.search(r"(?i)\b(utc|gmt)\b|\dz\b", self._evidence.text):
            with suppress(ValueError, OverflowError):
                return datetime.fromisoformat(value[:-1]).astimezone().isoformat().replace("+00:00", "Z")
        return value

    def _correct_moment(self, name: str, value: Any) -> Any:
        """Return a value with a date and a time that were mentioned, unless other arguments have taken them all."""
        if not (isinstance(value, str) and (moment := MOMENT.fullmatch(value))):
            return value
        later = json.dumps(
            [one for key, one in self.written.items() if key != name and key not in self.arguments]
        )
        for part in ("time", "day"):
            if not moment[part]:
                continue
            text = moment[part].zfill(5)
            mentions = self._evidence.days if part == "day" else self._evidence.times
            free = [one for one in mentions if self._taken.isdisjoint(one)]
            is_literal = part == "day" and text in self._evidence.text
            if free and not (is_literal or any(text in one for one in free)):
                unclaimed = [one for one in free if not any(reading in later for reading in one)]
                start, end = moment.span(part)
                options = {value[:start] + one[0] + value[end:]: one[0] for one in unclaimed or free}
                value = self._author.choose(self.arguments, name, list(options))
                text = options[value]
            self._taken.add(text)
        return value

    def _correct_number(self, value: Any) -> Any:
        """Return the large number that was stated in words, if the value is a wrong one with the same first digit."""
        text = str(value)
        if not NUMBER.fullmatch(text) or float(text) < LARGE_NUMBER or self._evidence.has_number(text):
            return value
        others = set(map(str, self.written.values()))
        for words, number in self._evidence.numbers:
            digits = f"{number:.15g}"
            if (
                words[0].isalpha()
                and number >= LARGE_NUMBER
                and digits[0] == text[0]
                and digits not in others
            ):
                is_converted = float(text) / number in UNIT_FACTORS
                return (
                    value
                    if is_converted
                    else _convert(digits, {"type": "string" if isinstance(value, str) else "number"})
                )
        return value

    def _is_stated(self, name: str, value: Any, schema: Mapping[str, Any]) -> bool:
        """Return whether a value was stated. A list or an object needs half of its values to be."""
        if value == _NO_DAY or (
            "enum" in schema and not isinstance(value, list) and value not in schema["enum"]
        ):
            return False
        if (
            ("default" in schema and value == schema["default"])
            or "const" in schema
            or len(schema.get("enum", ())) == 1
        ):
            return True
        leaves = list(list_leaves(value))
        unstated = [leaf for leaf in leaves if not self._is_mentioned(name, leaf)]
        with_name = name not in self._required and leaves == [value]
        guessed = [
            leaf
            for leaf in unstated
            if leaf == str(self._evidence.today)
            or self._author.rate(name, leaf, with_name=with_name) < self._choose_threshold(leaf)
        ]
        is_stated = 2 * len(guessed) <= len(leaves)
        self.is_inferred |= is_stated and bool(unstated)
        return is_stated

    def _choose_threshold(self, value: object) -> float:
        """Return the probability from which a value counts, although the conversation lacks its words."""
        head, comma, _ = str(value).partition(", ")
        return QUALIFIED if comma and self._evidence.measure_share(head) == 1 else CERTAIN

    def _is_mentioned(self, name: str, value: object) -> bool:
        evidence = self._evidence
        text = str(value)
        if isinstance(value, bool):
            return evidence.measure_share(re.sub("(?=[A-Z][a-z])", " ", name)) > 0
        if NUMBER.fullmatch(text):
            return evidence.has_number(text)
        if moment := MOMENT.fullmatch(text):
            text = moment["day"] or moment["time"].zfill(5)
            return text in evidence.text or any(
                text in one for one in (evidence.days if moment["day"] else evidence.times)
            )
        if value is None or self._is_repeated(name, text):
            return False
        share = evidence.measure_share(text)
        return share > 0.5 or (share > 0 and len(list_words(text)) >= COMPOSED_WORDS)

    def _is_repeated(self, name: str, text: str) -> bool:
        """Return whether a text that was stated once belongs more probably to another parameter."""
        rivals = [key for key, value in self.written.items() if value == text]
        if name not in rivals or len(rivals) <= max(1, self._evidence.count_phrase(text)):
            return False
        return name != max(
            rivals, key=lambda key: (key in self._required, self._author.rate(key, text, with_name=False))
        )


def _convert(value: Any, schema: Mapping[str, Any]) -> Any:
    """Return a value in the spelling of its choice, or in its schema's type if it differs only by quotes."""
    for choice in schema.get("enum", ()):
        if value not in schema["enum"] and str(choice).casefold() == str(value).casefold():
            return choice
    kind = schema.get("type")
    if kind == "string" and type(value) in (int, float):
        return str(value)
    if kind in ("integer", "number") and isinstance(value, str) and NUMBER.fullmatch(value):
        return float(value) if "." in value else int(value)
    return value
