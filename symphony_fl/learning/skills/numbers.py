r"""The number that an answer states, as a reader would understand it.

GSM8K's published pattern takes the digits behind ``####`` and drops the rest: ``5/6`` is 5 to it, ``2e3`` is 2, and
``-$5`` and ``**5**`` are nothing. As a reward for training that teaches to write the wrong thing. Here:

    written                                          read as
    5.   5.00   +5   $5   5 %   5 apples   05        5: currencies, units, per cent and full stops are no part of it
    **5**   `5`   \boxed{5}   $5$   \$5              5: nor is markup
    -$5   $-5   −5                                   -5
    1,200   1{,}200                                  1200, as published: commas are dropped wherever they are
    5/6   \frac{5}{6}                                five sixths
    2e3   2k   2 thousand                            2000
    5 (or 3 + 2)                                     5: trailing brackets hold a remark
    5 or 6   5 + 6   5:30   5²   5**2   5 1/2        nothing: more than one number

Values are exact fractions; a number has at most `LONGEST` characters.
"""

from __future__ import annotations

import re
import sys
from fractions import Fraction

from symphony_fl.learning.skills.text import strip_emphasis

LONGEST = 200  # characters of a line that is read
_LARGEST_POWER = 30  # of ten, in 2e3

_MARKUP = re.compile(r"\\(?:boxed|text|mathrm|mathbf|left|right|displaystyle|[()\[\]!; ])|[*`_{}]|\\(?=[$%])")
_FRACTION = re.compile(r"\\[dt]?frac\s*\{([^{}]*)\}\s*\{([^{}]*)\}")
_REMARK = re.compile(r"\([^()]*\)")
_DIGITS = r"(?:[0-9][0-9,]*(?:\.[0-9]*)?|\.[0-9]+)"
_NUMBER = re.compile(
    rf"(?P<sign>[-+]?)\s*(?:US)?[$€£¥₹]*\s*(?P<inner>[-+]?)\s*(?P<digits>{_DIGITS})"
    rf"(?:\s*/\s*(?P<below>{_DIGITS})|[eE](?P<power>[-+]?[0-9]{{1,9}})|(?P<short>[kKMB])(?![A-Za-z])"
    r"|\s*(?P<word>thousand|million|billion)\b)?"
)
_FACTORS = {"k": 10**3, "thousand": 10**3, "m": 10**6, "million": 10**6, "b": 10**9, "billion": 10**9}
_MORE = re.compile(r"(?<![A-Za-z])[0-9]")  # m2 and CO2 are units
_UNIT_END = re.compile(r"(?<=[A-Za-z])")
_HYPHEN = re.compile(r"(?<=[0-9A-Za-z)])(?<![0-9][eE])-|- |(?<=[A-Za-z.])\.")  # or a full stop
_CURRENCIES = re.compile(r"[$€£¥₹]+")


def read_number(text: str) -> Fraction | None:
    """Return the number that starts a line; None if there is none, or if the line has several."""
    parsed = _split_number(text)
    return None if parsed is None else parsed[0]


def read_lone_number(text: str) -> Fraction | None:
    """Return the number on a line, or None if the line holds more, such as a unit or a remark."""
    parsed = _split_number(text)
    return None if parsed is None or parsed[1].strip(" .%$") else parsed[0]


def read_last_number(text: str) -> Fraction | None:
    """Return the last number in a text of any length, or None. A hyphen or a subtraction is not a sign."""
    line = next((line for line in reversed(text.split("\n")) if _MORE.search(line)), "")
    plain = _HYPHEN.sub(";", " ".join(_strip_markup(line).split()))
    plain = _CURRENCIES.sub("$", plain)
    numbers = [
        match for match in _NUMBER.finditer(plain) if not _UNIT_END.match(plain, match.start("digits"))
    ]
    if not numbers or len(numbers[-1][0]) > LONGEST:
        return None
    return _evaluate_match(numbers[-1], sys.float_info.max_10_exp)


def _strip_markup(text: str) -> str:
    """Remove Markdown and LaTeX markup, and write LaTeX fractions as `a/b`."""
    plain = strip_emphasis(text).replace("{,}", ",").replace("\\,", "").replace("−", "-")
    return _MARKUP.sub(" ", _FRACTION.sub(r"\1/\2", plain))


def _split_number(text: str) -> tuple[Fraction, str] | None:
    """Return the leading number and the remaining text; None if there is none, a second one, or too much text."""
    if len(text) > LONGEST:
        return None
    plain = _strip_markup(text).lstrip(" =:([")
    match = _NUMBER.match(plain)
    if match is None or (match["sign"] and match["inner"]):
        return None
    rest = plain[match.end() :]
    if rest[:1].isnumeric() or _MORE.search(_REMARK.sub("", rest)):
        return None
    value = _evaluate_match(match)
    return None if value is None else (value, rest)


def _evaluate_match(match: re.Match[str], largest_power: int = _LARGEST_POWER) -> Fraction | None:
    """Return the exact value of a `_NUMBER` match; None for a zero denominator or an exponent over `largest_power`."""
    value = _parse_fraction(match["digits"])
    if match["below"] is not None:
        denominator = _parse_fraction(match["below"])
        if denominator == 0:
            return None
        value /= denominator
    if match["power"] is not None:
        if abs(int(match["power"])) > largest_power:
            return None
        value *= Fraction(10) ** int(match["power"])
    value *= _FACTORS.get((match["short"] or match["word"] or "").lower(), 1)
    return -value if "-" in (match["sign"], match["inner"]) else value


def _parse_fraction(digits: str) -> Fraction:
    """Return the exact value of a decimal such as `1,200.5`, ignoring commas and a final full stop."""
    return Fraction(digits.replace(",", "").rstrip("."))
