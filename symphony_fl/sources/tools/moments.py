"""Dates and times as arguments. Their words come from the starter corpus, and a library reads their values."""

from __future__ import annotations

import random
from datetime import date, timedelta
from functools import cache
from typing import Any

from symphony_fl.sources.tools.cues import spell_value
from symphony_fl.sources.tools.starter.dialogues import read_corpus
from symphony_fl.tools.dates import find_dates, find_times
from symphony_fl.tools.grounding import MOMENT
from symphony_fl.tools.schemas import Schema, match_pattern

FIRST_DAY = date(2020, 1, 1)
DAYS = 3650
ATTEMPTS = 12
_SAMPLES = {"date": "2001-01-01", "time": "10:00:00", "date-time": "2001-01-01T10:00:00Z"}


def draw_day(rng: random.Random) -> date:
    """Return a day for a dialogue."""
    return FIRST_DAY + timedelta(rng.randrange(DAYS))


def find_sample(schema: Schema) -> str:
    """Return a date or a time in the form that a schema prescribes; empty if it prescribes none."""
    pattern = schema.get("pattern")
    if not pattern or match_pattern(pattern, "10"):
        return _SAMPLES.get(schema.get("format", ""), "")
    return next(
        (one for one in ("10:00", *_SAMPLES.values(), "2001-01-01T10:00:00") if match_pattern(pattern, one)),
        "",
    )


class Moments:
    """Draws dates and times with their words. Without `today`, a date is stated in digits."""

    def __init__(self, today: date | None, rng: random.Random) -> None:
        self._today = today
        self._rng = rng
        self._words: dict[str, str] = {}
        self.needs_date = False  # for the current call

    def restart(self) -> None:
        """Begin another call."""
        self._words = {}
        self.needs_date = False

    def get_words(self, value: Any) -> str:
        """Return the words for any scalar of the current call."""
        return self._words.get(str(value), spell_value(value))

    def draw(self, schema: Schema, sample: str | None) -> str | None:
        """Return a value in the form of the schema or else of `sample`, if that is a date or a time.

        The values of one call ascend, since a start usually precedes its end.
        """
        if not (form := MOMENT.fullmatch(find_sample(schema) or sample or "")):
            return None
        for _ in range(ATTEMPTS):
            day, day_words = self._draw_date() if form["day"] else ("", "")
            time, time_words = self._draw_time() if form["time"] else ("", "")
            value = f"{day}{form['gap'] or ''}{time}{':00' + form['rest'][3:] if form['rest'] else ''}"
            if all(value > one for one in self._words if len(one) == len(value)):
                break
        self.needs_date |= bool(day)
        self._words[value] = f"{day_words} {time_words}{' UTC' * value.endswith('Z')}".strip()
        return value

    def _draw_date(self) -> tuple[str, str]:
        while self._today:
            words = self._rng.choice(_list_phrases("day"))
            if len(mentions := find_dates(words, self._today)) == 1:
                return str(mentions[0][0]), words
        day = str(draw_day(self._rng))
        return day, day

    def _draw_time(self) -> tuple[str, str]:
        while True:
            words = self._rng.choice(_list_phrases("time"))
            if list(map(len, mentions := find_times(words))) == [1]:
                return f"{mentions[0][0]:%H:%M}", words


@cache
def _list_phrases(part: str) -> list[str]:
    """Return the corpus's words for values that are only a "day" or only a "time"."""
    return [
        words
        for toolset in read_corpus()
        for dialogue in toolset.dialogues
        for value, words in dialogue.words.items()
        if (form := MOMENT.fullmatch(value)) and form[part] and not (form["day"] and form["time"])
    ]
