"""Dates and times of a sheet in ISO form. Each reader returns None for any other text.

`strptime` with listed formats is strict, which the choice of a column's type and of its order of day and month needs.
`dateutil.parser.parse` 2.9 reads `4.10` and `1.2.3` as dates, swaps day and month from cell to cell, and inverts
`GMT+1`. It also needs 3.9 CPU-seconds for 100,000 ISO timestamps, compared with 0.35.
"""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date, datetime, timedelta
from functools import lru_cache

_MOMENT = re.compile(
    r"(?P<day>.+?)(?:[ T](?P<hour>\d\d?):(?P<minute>\d\d)(?::(?P<second>\d\d))?(?:\.\d+)? ?(?P<half>[AP]M)?"
    r" ?(?:Z|UTC|GMT)?(?P<offset>[-+]\d\d(?::?\d\d)?)?)?",
    re.IGNORECASE | re.DOTALL,
)
_DAYS = (
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d.%m.%Y",
    "%d.%m.%y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
)
_MAX_CHARS = 48
_EXCEL_EPOCH = datetime(1899, 12, 30)
_EXCEL_YEAR_2100 = 73051


def read_date(text: str, order: str, last_year: int) -> str | None:
    """Read a date with any time of day, and convert one with an offset to UTC.

    `order` is that of day and month around a slash. A two-digit year lies in the century up to `last_year`.
    """
    match = _MOMENT.fullmatch(text) if len(text) <= _MAX_CHARS else None
    if not match or not (day := _read_day(match["day"], order, last_year)):
        return None
    if not match["hour"]:
        return str(day)
    hour = int(match["hour"])
    if match["half"]:
        hour %= 12
        if match["half"].upper() == "PM":
            hour += 12
    local = f"{day} {hour:02}:{match['minute']}:{match['second'] or '00'}"
    if not match["offset"]:
        return local
    with suppress(ValueError, OverflowError):
        moment = datetime.fromisoformat(local + match["offset"])
        return str(datetime(*moment.utctimetuple()[:6]))
    return None


@lru_cache(maxsize=65536)
def _read_day(text: str, order: str, last_year: int) -> date | None:
    for form in (f"{order}/%Y", f"{order}/%y", f"{order.replace('/', '-')}-%Y", *_DAYS):
        with suppress(ValueError):
            day = datetime.strptime(text, form).date()
            if "%y" in form:
                return day.replace(year=last_year - (last_year - day.year) % 100)
            return day
    return None


def read_numeric_date(text: str) -> str | None:
    """Read `20240131`, or Excel's serial number of a moment from 1927 to 2099."""
    if re.fullmatch(r"(19|20)\d{6}", text):
        with suppress(ValueError):
            return str(date.fromisoformat(text))
    if not re.fullmatch(r"[1-7]\d{4}([.,]\d+)?", text):
        return None
    days = float(text.replace(",", "."))
    if days >= _EXCEL_YEAR_2100:
        return None
    moment = _EXCEL_EPOCH + timedelta(seconds=round(days * 86400))
    return str(moment.date() if days.is_integer() else moment)


def read_time(text: str) -> str | None:
    """Pad the hour of `6:05:00`, so that times sort as text. Timetables have hours beyond 24."""
    return text.zfill(8) if re.fullmatch(r"\d\d?:\d\d:\d\d", text) else None
