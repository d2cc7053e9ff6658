"""The dates, times and numbers that an English message states, against which a model's arguments are checked.

Two libraries know the language: chrono-python reports which fields a text states, and puckling, a port of
Duckling, adds "the 9th", offsets and spoken times. This module merges their mentions and derives the other
readings. Only the first `MAX_CHARACTERS` of a text are searched, and recent results are cached.

Of 499 values in 400 user messages of the model-written starter corpus, 98% are among the readings and 88% are
a first reading; chrono-python alone finds 73%, and puckling 79%. Of 439 messages whose calls have no date or
time, 13 get a mention, about half of them rightly. Both searches together take 14 ms of CPU per message, about
a second on the worst texts tried, and 0.3 s to load.

It misses "the twentieth", "the end of the month", the 4 in "between 4 and 6 pm" and whatever depends on an
earlier message. It takes "the 2nd floor" and "full sun" for dates.
"""

import datetime
import logging
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, lru_cache
from typing import Any, NamedTuple

MAX_CHARACTERS = 1000
_MAX_TOKENS = 1000  # puckling's own timeout would make results depend on the machine's load
_CACHED_TEXTS = 4096
_WEEK = datetime.timedelta(weeks=1)
_MAX_GAP = 8  # characters between a time and its part of the day
_ANY_DAY = datetime.datetime(2001, 1, 1)
_BARE_HOUR = re.compile(r"(?<![\w:./-])(?:1[0-2]|[1-9])(?![\w:/]|\.\d)")

logger = logging.getLogger(__name__)


class _Mention[T](NamedTuple):
    """A span of the text and its readings. The two ends of a range share a span."""

    start: int
    end: int
    readings: tuple[T, ...]


def find_dates(text: str, today: datetime.date) -> list[list[datetime.date]]:
    """Return the readings of each date in the first `MAX_CHARACTERS` of `text`, likeliest first.

    Mentions are in the text's order, and each end of a range is one. A date that recurs, such as "the 9th",
    reads as the next one, then the last one. A week, a month or "now" is not a date.
    """
    return [list(mention.readings) for mention in _dates(_head(text), today)]


def find_times(text: str) -> list[list[datetime.time]]:
    """Return the readings of each time in the first `MAX_CHARACTERS` of `text`, likeliest first.

    Mentions are in the text's order, and each end of a range is one. Unless the text says which half of the
    day it means, both are readings, daytime first. "In two hours" and "evening" are not times.
    """
    return [list(mention.readings) for mention in _times(_head(text))]


@lru_cache(maxsize=_CACHED_TEXTS)
def find_numbers(text: str) -> list[tuple[str, float]]:
    """Return the spelling and the value of each number in the first `MAX_CHARACTERS` of `text`."""
    import puckling

    context = puckling.Context(_ANY_DAY.replace(tzinfo=datetime.UTC), puckling.Locale(puckling.Lang.EN))
    options = puckling.Options(parse_timeout_ms=None, max_tokens=_MAX_TOKENS)
    with suppress(OverflowError, ValueError):  # a number of hundreds of digits
        entities: Any = puckling.parse(_head(text), context, options, dims=("numeral",))
        return [(entity.body, float(entity.value.value)) for entity in entities]
    return []


def _head(text: str) -> str:
    """Return the part that is searched, without a cut word: "March 15" must not become "March 1"."""
    if len(text) > MAX_CHARACTERS:
        text = text[: MAX_CHARACTERS + 1].rpartition(" ")[0]
    return " ".join(text.split())


@lru_cache(maxsize=_CACHED_TEXTS)
def _dates(text: str, today: datetime.date) -> list[_Mention[datetime.date]]:
    mentions = _merge(_collect(_chrono_dates(text, today)), _collect(_puckling_dates(text, today)))
    return [(_collect(_shifted(text, mention)) or [mention])[0] for mention in mentions]


@lru_cache(maxsize=_CACHED_TEXTS)
def _times(text: str) -> list[_Mention[datetime.time]]:
    parts = _collect(_parts_of_day(text))
    mentions = _merge(_collect(_chrono_times(text)), _collect(_puckling_times(text, parts)))
    mentions += _collect(_bare_hours(text, mentions, parts))
    return [_narrow(text, mention, parts) for mention in sorted(mentions, key=lambda mention: mention.start)]


def _collect[T](mentions: Iterator[_Mention[T]]) -> list[_Mention[T]]:
    """Return the mentions up to an error: the libraries raise on values outside the calendar."""
    collected = []
    try:
        for mention in mentions:
            collected.append(mention)
    except Exception:
        logger.debug("A date parser rejected a text", exc_info=True)
    return collected


def _merge[T](chrono: list[_Mention[T]], puckling: list[_Mention[T]]) -> list[_Mention[T]]:
    """Add puckling's mentions where chrono has none, or misreads a part ("the day after tomorrow")."""
    longest: list[_Mention[T]] = []
    for new in sorted(puckling, key=lambda mention: mention.start - mention.end):
        if all(_gap(old, new) >= 0 for old in longest):
            longest.append(new)
    mentions = chrono
    for new in longest:
        rivals = [old for old in mentions if _gap(old, new) < 0]
        if all(
            (new.start, -new.end) < (old.start, -old.end) and set(new.readings).isdisjoint(old.readings)
            for old in rivals
        ):
            mentions = [old for old in mentions if old not in rivals] + [new]
    return sorted(mentions, key=lambda mention: mention.start)


def _gap[T](one: _Mention[T], other: _Mention[T]) -> int:
    """Return the number of characters between two mentions, which is negative if they overlap."""
    return max(one.start, other.start) - min(one.end, other.end)


@cache
def _chrono_parser() -> Any:
    """Return chrono's English parser without two kinds of step.

    Its offsets take "for 3 days" for a date and need seconds for a long row of durations. Its joining of
    ranges swaps the mentions in "from tomorrow to today".
    """
    from chrono_python import Chrono, Configuration, en  # type: ignore[import-untyped]

    def keep(steps: list[Any]) -> list[Any]:
        return [
            step for step in steps if not type(step).__name__.startswith(("ENTimeUnit", "ENMergeDateRange"))
        ]

    steps = en.casual_configuration
    return Chrono(Configuration(parsers=keep(steps.parsers), refiners=keep(steps.refiners)))


def _chrono(text: str, now: datetime.datetime) -> Iterator[tuple[int, int, Any]]:
    """Yield chrono's calendar moments with their spans."""
    # The millisecond marks the moments that only copy the reference, such as "now".
    for result in _chrono_parser().parse(text, now.replace(microsecond=1000)):
        for moment in [result.moment, result.end] if hasattr(result, "end") else [result.moment]:
            if not (moment.is_certain("second") and moment.get("millisecond") == 1):
                yield result.index, result.index + len(result.text), moment


def _puckling(text: str, now: datetime.datetime) -> Iterator[tuple[int, int, Any, bool]]:
    """Yield puckling's instants, overlapping ones too, with their spans and whether they are doubtful."""
    import puckling

    context = puckling.Context(now.replace(tzinfo=datetime.UTC), puckling.Locale(puckling.Lang.EN))
    options = puckling.Options(with_latent=True, parse_timeout_ms=None, max_tokens=_MAX_TOKENS)
    for entity in puckling.analyze(text, context, options, dims=("time",)):
        start, end = entity.range.start, entity.range.end
        instant = getattr(entity.value, "primary", None)
        # Without letters, it takes scores, versions and phone numbers for dates.
        if isinstance(instant, puckling.InstantValue) and any(map(str.isalpha, text[start:end])):
            if not (text[start - 1 : start].isalnum() or text[end : end + 1].isalnum()):
                yield start, end, instant, entity.latent


def _midnight(day: datetime.date) -> datetime.datetime:
    return datetime.datetime.combine(day, datetime.time())


def _chrono_dates(text: str, today: datetime.date) -> Iterator[_Mention[datetime.date]]:
    # At noon, because in the small hours chrono reads "last night" as today.
    for start, end, moment in _chrono(text, _midnight(today).replace(hour=12)):
        day = moment.datetime().date()
        if moment.is_certain("day"):
            readings = (day,) if moment.is_certain("year") else _recurrences(day, today, "%m-%d")
            yield _Mention(start, end, readings)
        elif moment.is_certain("weekday"):
            yield _Mention(start, end, _weekdays(text[start:end], day, today))


def _puckling_dates(text: str, today: datetime.date) -> Iterator[_Mention[datetime.date]]:
    for start, end, instant, latent in _puckling(text, _midnight(today)):
        day = instant.value.date()
        # "In ten days" has the grain of an hour.
        offset = instant.grain.value == "hour" and instant.value.hour == 0 and day != today
        if instant.grain.value == "day" or offset:
            # Its only doubtful days are those without a month.
            yield _Mention(start, end, _recurrences(day, today, "%d") if latent else (day,))


def _shifted(text: str, mention: _Mention[datetime.date]) -> Iterator[_Mention[datetime.date]]:
    """Yield the mention with a leading offset applied: both libraries know "a week from" only before "now"."""
    import chrono_python

    before = text[max(0, mention.start - 40) : mention.start]
    for result in chrono_python.parse(f"{before}now", _midnight(mention.readings[0])):
        is_range = hasattr(result, "end")
        if result.index < len(before) < result.index + len(result.text) and not is_range:
            # The date itself stays a reading, for "out for 3 days from today".
            readings = dict.fromkeys((result.moment.datetime().date(), *mention.readings))
            yield mention._replace(readings=tuple(readings))


def _recurrences(day: datetime.date, today: datetime.date, fields: str) -> tuple[datetime.date, ...]:
    """Return today, the next day and the last day, as far as they share the strftime `fields` with `day`."""
    wanted = day.strftime(fields)

    def first(offsets: range) -> list[datetime.date]:
        days = (today + datetime.timedelta(offset) for offset in offsets)
        return next(([other] for other in days if other.strftime(fields) == wanted), [])

    return (*first(range(1)), *first(range(1, 1462)), *first(range(-1, -1462, -1)))


def _weekdays(words: str, day: datetime.date, today: datetime.date) -> tuple[datetime.date, ...]:
    """Return the readings of a weekday that chrono reads as `day`."""
    *same, coming, last = _recurrences(day, today, "%w")
    # Said on that very day, "Friday" stays there, while "next Friday" and "last Friday" move.
    if any(moment.datetime().date() == day for _, _, moment in _chrono(words, _midnight(day))):
        return (coming, *same, last)
    this_week = today + datetime.timedelta(day.weekday() - today.weekday())
    return tuple(dict.fromkeys((this_week + _WEEK, coming) if day > today else (last, this_week - _WEEK)))


def _chrono_times(text: str) -> Iterator[_Mention[datetime.time]]:
    for start, end, moment in _chrono(text, _ANY_DAY):
        if moment.is_certain("hour"):
            time = moment.datetime().time().replace(microsecond=0)
            # A leading zero or an ISO timestamp shows a 24-hour clock; "noon" has no minute.
            digital = re.search(rf"(?:\dT|(?<![\d:])(?=0)){time:%H}[:.]?{time:%M}", text[start:end])
            certain = digital or moment.is_certain("meridiem") or not moment.is_certain("minute")
            yield _Mention(start, end, (time,) if certain else _halves(time))


def _puckling_times(text: str, parts: list[_Mention[datetime.time]]) -> Iterator[_Mention[datetime.time]]:
    for start, end, instant, latent in _puckling(text, _ANY_DAY):
        time = instant.value.time()
        if instant.grain.value not in ("hour", "minute") or instant.value.date() != _ANY_DAY.date():
            continue
        if time.minute % 5:  # spoken times are round: "3 to 5" is not 4:57
            continue
        mention = _Mention(start, end, (time,))
        if latent and not any(_adjacent(text, mention, part) for part in parts):
            continue
        # Said an hour later, "six am" stays, "six" moves by half a day, and "in two hours" by a minute more.
        words = text[start:end]
        for first, last, later, _ in _puckling(words, _ANY_DAY.replace(hour=(time.hour + 1) % 24, minute=1)):
            if last - first == len(words) and later.value.minute == time.minute:
                yield mention if later.value.time() == time else mention._replace(readings=_halves(time))
                break


def _bare_hours(
    text: str, times: list[_Mention[datetime.time]], parts: list[_Mention[datetime.time]]
) -> Iterator[_Mention[datetime.time]]:
    """Yield the numbers that only their neighbour makes an hour: "5 in the evening", "2-4pm"."""
    taken = [(start, end) for start, end, moment in _chrono(text, _ANY_DAY) if moment.is_certain("month")] + [
        (time.start, time.end) for time in times
    ]
    for match in _BARE_HOUR.finditer(text):
        if any(start <= match.start() < end for start, end in taken):
            continue
        mention = _Mention(*match.span(), _halves(datetime.time(int(match[0]))))
        ranges = (
            _chrono(f"{match[0]}:00{text[match.end() : time.end]}", _ANY_DAY)
            for time in times
            if 0 < time.start - match.end() <= _MAX_GAP + 1
        )
        opens_range = any([start for start, _, _ in ends] == [0, 0] for ends in ranges)
        if opens_range or any(_adjacent(text, mention, part) for part in parts):
            yield mention


def _parts_of_day(text: str) -> Iterator[_Mention[datetime.time]]:
    """Yield words such as "evening", each with its typical time."""
    # Single words too, because chrono absorbs the one in "half past 4 in the afternoon" into "4".
    for offset, words in [(0, text), *((word.start(), word[0]) for word in re.finditer(r"[^\W\d]+", text))]:
        for start, end, moment in _chrono(words, _ANY_DAY):
            if moment.get("meridiem") is not None and not moment.is_certain("hour"):
                yield _Mention(offset + start, offset + end, (moment.datetime().time(),))


def _halves(time: datetime.time) -> tuple[datetime.time, ...]:
    """Return the readings of a time on a 12-hour clock, the one from 7:00 to 18:59 first."""
    if time.hour > 12:
        return (time,)
    other = time.replace(hour=(time.hour + 12) % 24)
    return (time, other) if time.hour >= 7 else (other, time)


def _adjacent[T](text: str, one: _Mention[T], other: _Mention[T]) -> bool:
    """Return whether two mentions are close, with only words between them."""
    between = text[min(one.end, other.end) : max(one.start, other.start)]
    return len(between) <= _MAX_GAP and all(char.isalpha() or char == " " for char in between)


def _narrow(
    text: str, mention: _Mention[datetime.time], parts: list[_Mention[datetime.time]]
) -> _Mention[datetime.time]:
    """Choose the half of the day by a part of the day next to the mention."""
    part = min(parts, key=lambda part: _gap(mention, part), default=None)
    if part is None or not _adjacent(text, mention, part):
        return mention
    hour = part.readings[0].hour
    nearest = min(
        mention.readings, key=lambda time: abs((time.hour + time.minute / 60 - hour + 12) % 24 - 12)
    )
    return mention._replace(readings=(nearest,))
