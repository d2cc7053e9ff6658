"""Text normalisation for the metrics `match`, `f1` and `set`.

It follows SQuAD (Rajpurkar et al., arXiv 1606.05250, evaluate-v1.1) in dropping case, punctuation and articles. SQuAD
thereby equates 2.5, 2-5 and -25, which as a reward teaches wrong answers. The departures:

    kept                                     dropped
    signs: -5, O-, C++                       hyphens in words: well-known, COVID-19
    separators in numbers: 2.5, 1/2, 3:30    thousands separators: 1,000
    operators: x - 1, a >= b, (1 + 2) * 3    Markdown and LaTeX emphasis

Underscores separate words, and each character of a script without spaces is a word.
"""

from __future__ import annotations

import re
import string
import unicodedata

from symphony_fl.learning.skills.text import strip_emphasis

UNSPACED = (
    "\u0e00-\u109f\u1780-\u17ff"  # Thai, Lao, Tibetan, Myanmar, Khmer
    "\u2e80-\u2fdf\u3040-\u30ff\u3400-\u9fff\uf900-\ufaff\uff66-\uff9f\U00020000-\U0003ffff"  # Han and kana
)
"""Character ranges of the scripts that put no spaces between words."""

_FULL_WIDTH = {code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)}
_VARIANTS = (
    _FULL_WIDTH | {ord(dash): ord("-") for dash in "‐‑‒–—−"} | {ord("×"): ord("*"), ord("_"): ord(" ")}
)
_LATEX_WRAPPER = re.compile(r"\\(?:(?:boxed|text|mathrm)(?=\{)|[()\[\]])")
_THOUSANDS = re.compile(r"(?<![\d.,])[1-9]\d{0,2}(?:,\d{3})+(?!,?\d)")
_LETTER = r"[^\W\d]"
_VARIABLE_BEFORE = rf"(?<=(?<!{_LETTER})[a-z])"
_VARIABLE_AFTER = rf"[a-z](?!{_LETTER})"
_SYMBOL = re.compile(
    rf"""
    (?P<separator> (?<=\d) (?: [.,] | [ ]?[-/:*][ ]? ) (?=\d) )
    | (?P<point> (?<![\w.]) \. (?=\d) )
    | (?P<operator>
        != | [+=<>^÷±≤≥≠] | (?<=\w)\#(?!\w)
        | (?: (?<=[\d)]) | {_VARIABLE_BEFORE} ) [ ]? (?: \*\* | [-/*] ) (?= [ ]? -? (?: [\d(] | {_VARIABLE_AFTER} ) )
        | (?<={_LETTER}) - (?=[.,;)]?(?:[ ]|$))
        | (?<![\w-]) - (?= \( | {_VARIABLE_AFTER} )
        | \) (?= [ ]? [-+*/^] [ ]? [\w(] ) | (?: (?<=[-+*/^]) | (?<=[-+*/^][ ]) ) \( )
    | (?P<sign> (?<![a-z\d-]) - (?=[$€£¥₹]?\.?\d) )
    | (?P<character> [{UNSPACED}] )
    | [^\w ]
    """,
    re.VERBOSE,
)
_ARTICLE = re.compile(r"(?<!\S)(?:an|the|(?<![-+*/^=<>] )a(?! [-+*/^=<>](?!\S)))(?!\S)")


def normalize_text(text: str) -> str:
    """Return the lower-case words, numbers and operators of `text`, separated by single spaces."""
    plain = unicodedata.normalize("NFC", _LATEX_WRAPPER.sub("", strip_emphasis(text)).lower())
    plain = " ".join(plain.translate(_VARIANTS).split())
    plain = _THOUSANDS.sub(lambda number: number[0].replace(",", ""), plain)
    return " ".join(_SYMBOL.sub(_replace_symbol, plain).split())


def drop_articles(normalized: str) -> str:
    """Remove a, an and the from the result of `normalize_text`. An `a` next to an operator is a variable."""
    return " ".join(_ARTICLE.sub("", normalized).split())


def _replace_symbol(match: re.Match[str]) -> str:
    """Return the replacement of a `_SYMBOL` match: drop punctuation, keep signs and separators, space out operators."""
    symbol = match[0].strip()
    if match.lastgroup == "separator":
        return symbol
    if match.lastgroup == "point":
        return "0."
    if match.lastgroup == "sign":
        return " -"
    if match.lastgroup == "operator":
        return f" {symbol} "
    if symbol in string.punctuation or unicodedata.category(symbol).startswith("P"):
        return ""
    return f" {symbol} " if match.lastgroup == "character" else symbol
