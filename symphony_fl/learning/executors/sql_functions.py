"""The functions that a query may call: what the same arguments always give, and soon.

Most are SQLite's own. Three kinds are ours, under their names:

- LIKE and GLOB match in linear time, where SQLite's take exponential time for patterns with many wildcards.
- Dates are SQLite's, but a date that depends on today or on this machine's time zone has no answer: 'now',
  'localtime', a call without a time.
- Square roots, powers and logarithms, which not every SQLite is built with.
"""

from __future__ import annotations

import functools
import math
import re
import sqlite3
from collections.abc import Callable

Cell = int | float | str | bytes | None

_PATTERN = 100  # characters
_DATES = {"date": 0, "time": 0, "datetime": 0, "julianday": 0, "unixepoch": 0, "strftime": 1}
"""Name -> the place of the time among its arguments."""
_HERE_AND_NOW = frozenset({"now", "localtime", "utc", "subsec", "subsecond"})

_MATHEMATICS: dict[str, Callable[..., float]] = {
    "sqrt": math.sqrt,
    "pow": math.pow,
    "power": math.pow,
    "exp": math.exp,
    "ln": math.log,
    "log10": math.log10,
    "log2": math.log2,
    "ceil": math.ceil,
    "ceiling": math.ceil,
    "floor": math.floor,
}

FUNCTIONS = frozenset(
    "abs avg char coalesce count cume_dist dense_rank first_value format group_concat hex ifnull iif instr lag "
    "last_value lead length like lower ltrim max min nth_value ntile nullif percent_rank printf rank replace round "
    "row_number rtrim sign substr substring sum total trim typeof unicode upper".split()
) | {"glob", *_DATES, *_MATHEMATICS}


def define(connection: sqlite3.Connection, look: Callable[[], None]) -> None:
    """Put our functions in the place of SQLite's. ``look`` is called with every match: it stops what is late."""

    def matching(match: Callable[[Cell, Cell], bool | None]) -> Callable[[Cell, Cell], bool | None]:
        def matched(pattern: Cell, text: Cell) -> bool | None:
            look()
            return match(pattern, text)

        return matched

    connection.create_function("like", 2, matching(like), deterministic=True)
    connection.create_function("glob", 2, matching(glob), deterministic=True)
    for name in _DATES:
        connection.create_function(name, -1, functools.partial(_date, name), deterministic=True)
    for name, compute in _MATHEMATICS.items():
        places = 2 if compute is math.pow else 1
        connection.create_function(name, places, functools.partial(_number, compute), deterministic=True)


def like(pattern: Cell, text: Cell) -> bool | None:
    """SQLite's LIKE: % any text, _ one character, ASCII letters in either case."""
    return _matches(pattern, text, _like_pieces, re.IGNORECASE)


def glob(pattern: Cell, text: Cell) -> bool | None:
    """SQLite's GLOB: * any text, ? one character, [a-c] and [^a-c] one of a set, letters as they are."""
    return _matches(pattern, text, _glob_pieces, re.RegexFlag(0))


def _matches(
    pattern: Cell, text: Cell, read: Callable[[str], list[list[str]]], flags: re.RegexFlag
) -> bool | None:
    """``read`` gives what stands between a pattern's wildcards, as one expression per character.

    Between two wildcards the leftmost match of a piece is as good as any, so nothing is ever tried twice.
    """
    if pattern is None or text is None:
        return None
    if len(str(pattern)) > _PATTERN:
        raise ValueError("pattern too long")
    pieces = read(str(pattern))
    first, *rest = (re.compile("".join(piece), flags | re.ASCII | re.DOTALL) for piece in pieces)
    subject = str(text)
    if not rest:
        return first.fullmatch(subject) is not None
    found = first.match(subject)
    for piece in rest[:-1]:
        found = found and piece.search(subject, found.end())
    tail = len(subject) - len(pieces[-1])
    return found is not None and tail >= found.end() and rest[-1].fullmatch(subject, tail) is not None


def _like_pieces(pattern: str) -> list[list[str]]:
    return [["." if one == "_" else re.escape(one) for one in piece] for piece in pattern.split("%")]


def _glob_pieces(pattern: str) -> list[list[str]]:
    pieces: list[list[str]] = [[]]
    place = 0
    while place < len(pattern):
        one = pattern[place]
        place += 1
        if one == "*":
            pieces.append([])
        elif one == "[":
            expression, place = _set(pattern, place)
            pieces[-1].append(expression)
        else:
            pieces[-1].append("." if one == "?" else re.escape(one))
    return pieces


def _set(pattern: str, start: int) -> tuple[str, int]:
    """(the expression of a set that begins there, the place behind it); a set without an end matches nothing."""
    begin = start + (pattern[start : start + 1] == "^")
    end = pattern.find("]", begin + 1)  # one that comes first is a member
    if end < 0:
        return "(?!)", len(pattern)
    members, before, place = "", "", begin
    while place < end:
        one = pattern[place]
        if one == "-" and before and place + 1 < end:
            place += 1
            members += f"{re.escape(before)}-{re.escape(pattern[place])}" if before <= pattern[place] else ""
            before = ""
        else:
            members, before = members + re.escape(one), one
        place += 1
    return f"[{'^' if begin > start else ''}{members}]", end + 1


@functools.cache
def _calendar() -> sqlite3.Connection:
    """Where SQLite's own functions still have their names."""
    return sqlite3.connect(":memory:", check_same_thread=False)


def _date(name: str, *arguments: Cell) -> Cell:
    times = arguments[_DATES[name] :]
    if not times or any(isinstance(one, str) and one.lower() in _HERE_AND_NOW for one in times):
        raise ValueError(f"{name}: the result depends on the current time or time zone")
    found: Cell = (
        _calendar().execute(f"SELECT {name}({', '.join('?' * len(arguments))})", arguments).fetchone()[0]
    )
    return found


def _number(compute: Callable[..., float], *arguments: Cell) -> float | None:
    """NULL where there is no such number, as in SQLite."""
    try:
        found = compute(*(float(one) for one in arguments if one is not None))
    except (TypeError, ValueError, OverflowError, ZeroDivisionError):
        return None
    return float(found)
