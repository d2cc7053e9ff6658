"""Wrong variants of gold answers, with which a metric is checked before training."""

from __future__ import annotations

import re

from symphony_fl.learning.skills.text import find_marked_answer, unwrap_answer, without_thoughts

_NUMBER = re.compile(r"(?<![\w.,-])(-?)(\d+(?:[.,]\d+)*)")
_JSON_STRING_VALUE = re.compile(r'(?<=": )"[^"\\]*"|(?<=":)"[^"\\]*"')
_DECIMAL_SEPARATOR = re.compile(r"(?<=\d)(?:\.(?=\d*[1-9])|,(?=\d?[1-9](?![\d,])))")
_UNORDERED = ("set", "math")  # metrics for which swapped values can be right


def corrupt_answer(metric: str, answer: str) -> dict[str, str]:
    """Return wrong variants of a gold answer, keyed by the change, such as "a flipped sign"; empty if none applies.

    Under `numeric` and `math`, only the final result of a worked solution is used.
    """
    text = unwrap_answer(without_thoughts(answer)).strip()
    if metric in ("numeric", "math"):
        text = find_marked_answer(text) or text
    numbers = list(_NUMBER.finditer(text))
    variants = {}
    if match := next((match for match in numbers if match[2].strip("0.,")), None):
        before = text[: match.start()]
        sign = match[1]
        digits = match[2]
        after = text[match.end() :]
        variants["a changed digit"] = f"{before}{sign}{int(digits[0]) % 9 + 1}{digits[1:]}{after}"
        variants["a flipped sign"] = f"{before}{'' if sign else '-'}{digits}{after}"
    if _DECIMAL_SEPARATOR.search(text):
        variants["a dropped decimal separator"] = _DECIMAL_SEPARATOR.sub("", text, count=1)
    if metric not in _UNORDERED:
        for values in (list(_JSON_STRING_VALUE.finditer(text)), numbers):
            if second := next((value for value in values if value[0] != values[0][0]), None):
                first = values[0]
                between = text[first.end() : second.start()]
                swapped = text[: first.start()] + second[0] + between + first[0] + text[second.end() :]
                variants.setdefault("two swapped values", swapped)
    return variants
