"""Comparisons of answers that follow published benchmarks.

    normalise_answer   SQuAD (Rajpurkar et al., arXiv 1606.05250), with the departures of `normalization.py`
    exact_match        the same paper's first metric, used for Natural Questions (open) and HotpotQA
    gsm8k_answer       GSM8K (Cobbe et al., arXiv 2110.14168): the number after the first ``####``
    math_equal         equality of two mathematical expressions by math-verify
    first_line         where a few-shot answer ends

All scores are in [0, 1]. Where several gold answers are accepted the best one counts, as in SQuAD. One departure: a
gold answer of which the normalisation leaves nothing ("A", "?") would make an empty answer right. It is compared with
its articles, or as it stands.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Collection, Sequence

from symphony_fl.learning.skills.normalization import drop_articles, normalize_text
from symphony_fl.learning.skills.text import without_thoughts

# The published pattern asks for exactly one space; models leave it out or write a dollar sign.
_GSM8K = re.compile(r"####\s*(?:\$\s*)?(-?[0-9][0-9.,]*)")

LONGEST_EXPRESSION = 100  # characters
_COMMANDS = frozenset(
    {
        "frac",
        "dfrac",
        "tfrac",
        "sqrt",
        "pi",
        "cdot",
        "times",
        "div",
        "left",
        "right",
        "text",
        "infty",
        "circ",
        "cup",
    }
)
_COMMAND = re.compile(r"\\([A-Za-z]+)")
_INTEGER = re.compile(r"-?[0-9]+")
_SCIENTIFIC = re.compile(r"[0-9]e[+-]?[0-9]", re.IGNORECASE)  # math-verify would read 1e9 as 1
_HARMLESS = re.compile(r"[0-9A-Za-z\s+\-*/^=.,:%$(){}\[\]\\|<>]*")
_POWER = re.compile(r"(?:\^|\*\*)")
_LOW_POWER = re.compile(
    r"(?:\^|\*\*)\s*(?:\d{1,2}(?!\w)|\{\s*-?\d{1,2}\s*\}|\(\s*-?\d{1,2}\s*\))"  # at most two digits
    r"(?![\s)}\]]*(?:\^|\*\*))"  # and no power of a power
)
_CUBE = re.compile(r"(?:\^|\*\*)\W*[0-3](?!\d)")


def normalise_answer(text: str) -> str:
    """Drop case, emphasis, articles and punctuation, but keep signs, operators and separators within numbers."""
    return drop_articles(normalize_text(text))


def _normalise_pair(prediction: str, gold: str) -> tuple[str, str]:
    """Apply to both texts the first normalisation that leaves the gold answer non-empty."""
    for form in (normalise_answer, normalize_text):
        if form(gold):
            return form(prediction), form(gold)
    return prediction.strip(), gold.strip()


def exact_match(prediction: str, golds: Sequence[str]) -> float:
    """Return 1 if the normalised prediction is non-empty and equals an accepted answer, else 0."""
    pairs = (_normalise_pair(prediction, gold) for gold in golds)
    return float(any(predicted == expected != "" for predicted, expected in pairs))


def f1(prediction: str, golds: Sequence[str]) -> float:
    """Return the best F1 against any gold answer, over normalised words with multiplicity."""
    return max((_f1(prediction, gold) for gold in golds), default=0.0)


def _f1(prediction: str, gold: str) -> float:
    """Return the F1 score of the word overlap between the normalised prediction and one gold answer."""
    predicted, expected = _normalise_pair(prediction, gold)
    return overlap_f1(predicted.split(), expected.split())


def overlap_f1(predicted: Collection[str], expected: Collection[str]) -> float:
    """Return the harmonic mean of precision and recall over items, with multiplicity; 0 if none is shared."""
    common = (Counter(predicted) & Counter(expected)).total()
    return 2 * common / (len(predicted) + len(expected)) if common else 0.0


def gsm8k_answer(text: str) -> str | None:
    r"""Return the number after the first ``####`` without thousands separators, or None.

    ``"5 + 4 = 9\\n#### 1,009."`` gives ``"1009"``.
    """
    match = _GSM8K.search(text)
    return match.group(1).replace(",", "").rstrip(".") if match else None


def math_equal(gold: str, answer: str) -> bool:
    r"""Return whether math-verify finds two plain or LaTeX expressions equal: ``\\frac{1}{2}`` and ``0.5``.

    Its timeouts are signals, which work in a main thread only, while agents may run in others. So they are off, and
    potentially slow inputs (high powers, factorials, sums, long texts) count as unequal.
    """
    if gold.split() == answer.split():
        return True
    if not (_is_harmless(gold) and _is_harmless(answer)):
        return False
    if _INTEGER.fullmatch(gold.strip()) and _INTEGER.fullmatch(answer.strip()):
        return int(gold) == int(answer)
    from math_verify import parse, verify  # imports sympy

    logging.getLogger("math_verify").setLevel(logging.ERROR)  # it warns that its timeouts are off
    left, right = (parse(_as_latex(text), parsing_timeout=None) for text in (gold, answer))
    return bool(left and right and verify(left, right, timeout_seconds=None))


def _is_harmless(text: str) -> bool:
    """Return whether an expression is short and simple enough for math-verify to compare without a timeout.

    Symbols and powers are limited, so that neither numbers nor expanded polynomials explode.
    """
    if len(text) > LONGEST_EXPRESSION or not _HARMLESS.fullmatch(text) or _SCIENTIFIC.search(text):
        return False
    if not _COMMANDS.issuperset(_COMMAND.findall(text)):
        return False
    powers = len(_POWER.findall(text))
    symbols = set(re.findall(r"[A-Za-z]", _COMMAND.sub("", text)))
    cubes = len(_CUBE.findall(text)) if symbols else powers
    return len(symbols) <= 3 and powers <= 2 and cubes == powers == len(_LOW_POWER.findall(text))


def _as_latex(text: str) -> str:
    """Wrap an expression in dollar signs. Without them, math-verify reads only a number: 3 for ``3x``."""
    bare = re.sub(r"\\?\$|\\[()\[\]]", "", text).strip()
    return "$" + re.sub(r"(?:\*\*|\^)\s*(\d+|\(\s*-?\d+\s*\))", r"^{\1}", bare) + "$"


def first_line(completion: str) -> str:
    """Return the stripped first line after any reasoning block, where a few-shot answer ends."""
    return without_thoughts(completion).partition("\n")[0].strip()
