"""The words of a conversation, and the dates, times and numbers that a library reads in it."""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator, Sequence
from difflib import get_close_matches
from functools import cached_property
from typing import Any

from symphony_fl.tools.dates import find_dates, find_numbers, find_times
from symphony_fl.tools.messages import Message

SIMILAR = 0.8  # difflib's ratio of two spellings of a word
MAX_INITIALS = 4
MAX_PARSED = 12  # latest messages in which the library looks
NUMBER = re.compile(r"-?\d+(?:\.\d+)?")
_WORD = re.compile(r"[^\W_\d]+|\d+")


def list_words(text: str) -> list[str]:
    """Return the runs of letters and of digits in a text, in lower case."""
    return _WORD.findall(text.casefold())


def list_leaves(value: Any) -> Iterator[Any]:
    """Yield the texts, numbers and truth values in a JSON value."""
    if isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from list_leaves(item)
    else:
        yield value


class Evidence:
    """The content of messages. `text` joins their texts, arguments and results."""

    def __init__(self, messages: Sequence[Message], today: datetime.date | None) -> None:
        self.today = today
        self.text = "\n".join(text for message in messages for text in _list_texts(message))
        self._latest = [message.text for message in reversed(messages) if message.role != "system"][
            :MAX_PARSED
        ]

    def measure_share(self, text: str) -> float:
        """Return the share of a text's words that occur in nearly the same spelling, or 1 if their initials do."""
        if not (words := list_words(text)):
            return float(bool(text) and text in self.text)
        initials = "".join(word[0] for word in words).upper()
        if 1 < len(words) <= MAX_INITIALS and re.search(rf"\b{initials}\b", self.text):
            return 1.0
        return sum(map(self._has_word, words)) / len(words)

    def count_phrase(self, text: str) -> int:
        """Return how often a text's words occur in their order."""
        return " ".join(list_words(self.text)).count(" ".join(list_words(text)))

    def has_number(self, text: str) -> bool:
        """Return whether a number occurs, in digits or in words and with either sign."""
        number = abs(float(text))
        return number in self._numerals or any(number == abs(value) for _, value in self.numbers)

    def _has_word(self, word: str) -> bool:
        if word in self._vocabulary:
            return True
        if word.isdecimal():
            return self.has_number(word)
        if not word.isascii() and word in self.text.casefold():  # some scripts have no spaces
            return True
        return bool(get_close_matches(word, self._vocabulary, n=1, cutoff=SIMILAR))

    @cached_property
    def _vocabulary(self) -> set[str]:
        return set(list_words(self.text))

    @cached_property
    def _numerals(self) -> set[float]:
        texts = [*NUMBER.findall(self.text), *filter(str.isdecimal, self._vocabulary)]
        return {abs(float(text)) for text in texts}

    @cached_property
    def numbers(self) -> list[tuple[str, float]]:
        """The spelling and the value of each number that was mentioned, the latest message first."""
        return [one for text in self._latest for one in find_numbers(text)]

    @cached_property
    def days(self) -> list[list[str]]:
        """The readings of each date that was mentioned, the latest message first."""
        today = self.today
        mentions = [one for text in self._latest for one in find_dates(text, today)] if today else []
        return [[day.isoformat() for day in readings] for readings in mentions]

    @cached_property
    def times(self) -> list[list[str]]:
        """The readings of each time that was mentioned, the latest message first."""
        return [[f"{time:%H:%M}" for time in one] for text in self._latest for one in find_times(text)]


def _list_texts(message: Message) -> Iterator[str]:
    yield message.text
    yield from (str(leaf) for call in message.calls for leaf in list_leaves(call["arguments"]))
    yield from message.results
