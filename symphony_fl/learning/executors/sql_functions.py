"""The SQL functions that a query may call. All are deterministic and fast.

Most are SQLite's own. Three groups are overridden:

- LIKE and GLOB match in linear time, where SQLite's take exponential time for patterns with many wildcards.
- Date functions delegate to SQLite, with the caller's time for 'now'. Without one, they fail if the result depends on
  the clock or the time zone.
- Square roots, powers and logarithms, which not every SQLite is built with.
"""

from __future__ import annotations

import functools
import math
import re
import sqlite3
from collections.abc import Callable

Cell = int | float | str | bytes | None

_MAX_PATTERN = 100  # characters
_DATES = {"date": 0, "time": 0, "datetime": 0, "julianday": 0, "unixepoch": 0, "strftime": 1}
"""The index of each date function's time argument."""
_CLOCK_MODIFIERS = frozenset({"now", "localtime", "utc", "subsec", "subsecond"})
_CLOCKS = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}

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
    "row_number rtrim sign substr substring sum total trim typeof unicode upper "
    "-> ->> json_array_length json_extract json_type json_valid".split()
) | {"glob", *_DATES, *_CLOCKS, *_MATHEMATICS}


def list_collations(statement: str) -> set[str]:
    """Return the collations in a CREATE statement that only an application defines, such as Android's LOCALIZED."""
    return set(re.findall(r"\bcollate\W+(\w+)", statement.lower())) - {"binary", "nocase", "rtrim"}


def define_collations(connection: sqlite3.Connection) -> None:
    """Replace an application's collations by one that ignores case."""

    def compare(first: str, second: str) -> int:
        return (first.casefold() > second.casefold()) - (first.casefold() < second.casefold())

    for (statement,) in connection.execute(
        "SELECT sql FROM sqlite_master WHERE sql LIKE '%collate%'"
    ).fetchall():
        for name in list_collations(statement):
            connection.create_collation(name, compare)


def define(connection: sqlite3.Connection, look: Callable[[], None], now: Callable[[], str] = str) -> None:
    """Register the pattern, date and math functions on a connection, in place of SQLite's own.

    Every LIKE and GLOB first calls ``look``, which enforces the deadline. ``now`` returns the query's time, if any.
    """

    def with_deadline(match: Callable[[Cell, Cell], bool | None]) -> Callable[[Cell, Cell], bool | None]:
        def check_and_match(pattern: Cell, text: Cell) -> bool | None:
            look()
            return match(pattern, text)

        return check_and_match

    connection.create_function("like", 2, with_deadline(like), deterministic=True)
    connection.create_function("glob", 2, with_deadline(glob), deterministic=True)
    for name in (*_DATES, *_CLOCKS):
        function = functools.partial(_call_date_function, _CLOCKS.get(name, name), now)
        connection.create_function(name, 0 if name in _CLOCKS else -1, function, deterministic=True)
    for name, compute in _MATHEMATICS.items():
        arity = 2 if compute is math.pow else 1
        connection.create_function(
            name, arity, functools.partial(_call_math_function, compute), deterministic=True
        )


def like(pattern: Cell, text: Cell) -> bool | None:
    """Implement SQLite's LIKE: % matches any text and _ one character; ASCII letters ignore case."""
    return _match_pattern(pattern, text, _split_like, re.IGNORECASE)


def glob(pattern: Cell, text: Cell) -> bool | None:
    """Implement SQLite's case-sensitive GLOB: * matches any text, ? one character, [a-c] and [^a-c] a set."""
    return _match_pattern(pattern, text, _split_glob, re.RegexFlag(0))


def _match_pattern(
    pattern: Cell, text: Cell, split: Callable[[str], list[list[str]]], flags: re.RegexFlag
) -> bool | None:
    """Match a pattern that ``split`` cuts at its wildcards into segments of one regex per character.

    The leftmost match of each segment is always sufficient, so there is no backtracking. Returns None if either
    argument is NULL, and raises ValueError for a pattern beyond `_MAX_PATTERN` characters.
    """
    if pattern is None or text is None:
        return None
    if len(str(pattern)) > _MAX_PATTERN:
        raise ValueError("pattern too long")
    segments = split(str(pattern))
    first, *rest = (re.compile("".join(segment), flags | re.ASCII | re.DOTALL) for segment in segments)
    subject = str(text)
    if not rest:
        return first.fullmatch(subject) is not None
    match = first.match(subject)
    for segment in rest[:-1]:
        match = match and segment.search(subject, match.end())
    tail = len(subject) - len(segments[-1])
    return match is not None and tail >= match.end() and rest[-1].fullmatch(subject, tail) is not None


def _split_like(pattern: str) -> list[list[str]]:
    """Split a LIKE pattern at each `%` into segments of one regex per character."""
    return [["." if char == "_" else re.escape(char) for char in segment] for segment in pattern.split("%")]


def _split_glob(pattern: str) -> list[list[str]]:
    """Split a GLOB pattern at each `*` into segments of one regex per character or character set."""
    segments: list[list[str]] = [[]]
    index = 0
    while index < len(pattern):
        char = pattern[index]
        index += 1
        if char == "*":
            segments.append([])
        elif char == "[":
            expression, index = _translate_set(pattern, index)
            segments[-1].append(expression)
        else:
            segments[-1].append("." if char == "?" else re.escape(char))
    return segments


def _translate_set(pattern: str, start: int) -> tuple[str, int]:
    """Translate the character set at ``start``. Return its regex and end index; an unclosed set matches nothing."""
    begin = start + (pattern[start : start + 1] == "^")
    end = pattern.find("]", begin + 1)  # a leading ] is a member of the set
    if end < 0:
        return "(?!)", len(pattern)
    members = ""
    before = ""
    index = begin
    while index < end:
        char = pattern[index]
        if char == "-" and before and index + 1 < end:
            index += 1
            members += f"{re.escape(before)}-{re.escape(pattern[index])}" if before <= pattern[index] else ""
            before = ""
        else:
            members = members + re.escape(char)
            before = char
        index += 1
    return f"[{'^' if begin > start else ''}{members}]", end + 1


@functools.cache
def _get_plain_connection() -> sqlite3.Connection:
    """Return a connection whose date functions are not overridden."""
    return sqlite3.connect(":memory:", check_same_thread=False)


def _call_date_function(name: str, now: Callable[[], str], *arguments: Cell) -> Cell:
    """Call SQLite's own date function. Raises ValueError if it needs the clock and `now` gives no time."""
    times = arguments[_DATES[name] :]
    if now():
        if not times or str(times[0]).lower() == "now":
            arguments = (*arguments[: _DATES[name]], now(), *times[1:])
    elif not times or any(
        isinstance(argument, str) and argument.lower() in _CLOCK_MODIFIERS for argument in times
    ):
        raise ValueError(f"{name}: the result depends on the current time or time zone")
    result: Cell = (
        _get_plain_connection()
        .execute(f"SELECT {name}({', '.join('?' * len(arguments))})", arguments)
        .fetchone()[0]
    )
    return result


def _call_math_function(compute: Callable[..., float], *arguments: Cell) -> float | None:
    """Apply a math function, returning NULL for an undefined result, as SQLite does."""
    try:
        result = compute(*(float(argument) for argument in arguments if argument is not None))
    except TypeError, ValueError, OverflowError, ZeroDivisionError:
        return None
    return float(result)
