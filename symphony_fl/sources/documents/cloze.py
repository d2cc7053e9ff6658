"""Rule-made cloze questions: a sentence with one span replaced by a question word. The rules are for English."""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator
from dataclasses import dataclass

from symphony_fl.sources.documents.passages import MIN_WORDS, count_words

SPAN_KINDS = ("date", "number", "name", "phrase")
QUESTIONS_PER_SENTENCE = 3
MAX_ANSWER = 48
"""Longest span, in characters."""

_DETERMINERS = frozenset("a an the its their his her our your".split())
_PREPOSITIONS = frozenset("of in on at by for from with as into about through between against called".split())
_FUNCTION_WORDS = (
    _DETERMINERS
    | _PREPOSITIONS
    | frozenset(
        """to and or but nor so yet if then than that this these those there here it he she they we you i him them us me
    my who whom whose which what when where why how is are was were be been being am has have had having do does did
    can cannot could may might must shall should will would not no also only very more most much many some any all
    both each every other another such same several few one over under after before during since until while within
    without among across around along upon up down out off per via because although though however thus therefore
    often still just even now later well like including according despite whether either became become becomes
    """.split()
    )
)
_MONTH = "(?:January|February|March|April|May|June|July|August|September|October|November|December)"
_DATE = (
    rf"\d\d? {_MONTH}(?:,? \d{{4}})?|{_MONTH} (?:\d{{4}}|\d\d?(?:st|nd|rd|th)?(?:, \d{{4}})?)|\d{{4}}-\d\d-\d\d"
    r"|\d\d?(?:st|nd|rd|th) century|\d\d?:\d\d|(?:1\d|20)\d\ds?"
)
_NUMBER = (
    r"[$€£]?(?:\d+(?:[.,]\d+)*|two|three|four|five|six|seven|eight|nine|ten|eleven|twelve|twenty)"
    r"(?: (?:hundred|thousand|million|billion|trillion))?(?: ?%| percent)?"
)
_TOKEN = re.compile(
    rf"(?:(?P<date>{_DATE})|(?P<number>{_NUMBER}))(?!\w|[-\u2013.,:/]\w)"
    r"|(?P<word>(?:[A-Z]\.)+(?= )|(?:Mrs?|Ms|Dr|St)\.|\w+(?:[-\u2013'\u2019.,:/@]\w+)*)|\S"
)
_NAME_LINKS = ("of", "de", "von", "van", "&")


@dataclass(frozen=True)
class Span:
    """A candidate answer at offset `start` of a sentence. `kind` is date, number, name or phrase."""

    text: str
    start: int
    kind: str


def find_spans(sentence: str) -> list[Span]:
    """Return the dates, numbers, names and content phrases that occur once in a sentence, in order."""
    tokens = list(_TOKEN.finditer(sentence))
    tags = "".join(map(_tag_token, tokens))
    spans = []
    # A phrase follows a determiner or preposition, or ends a clause; elsewhere it is often a verb.
    pattern = (
        r"(?P<date>D)|(?P<number>N)|(?P<name>C+(?:oC+)?)|(?P<phrase>(?<=[po])v?w{1,3}(?![wC])|w{1,2}(?=\.|$))"
    )
    for match in re.finditer(pattern, tags):
        start = tokens[match.start()].start()
        text = re.sub(r"['\u2019]s$", "", sentence[start : tokens[match.end() - 1].end()])
        if match.span() == (0, 1) and match.lastgroup == "name" and tags[1:2] not in ("f", "v"):
            continue  # every sentence starts with a capital
        is_letter = len(text) == 1 and not text.isdigit()
        if len(text) <= MAX_ANSWER and not is_letter and sentence.casefold().count(text.casefold()) == 1:
            spans.append(Span(text, start, str(match.lastgroup)))
    return spans


def write_question(sentence: str, span: Span) -> str:
    """Return the sentence as a question, with a question word in place of the span and its article."""
    before = re.sub(r"(?i)\b(?:the|an?) $", "", sentence[: span.start])
    after = sentence[span.start + len(span.text) :]
    word = "what"
    if span.kind == "date":
        before = re.sub(r"(?i)\b(?:in|on|at) $", "", before)
        word = "when"
    elif span.kind == "number":
        word = "how much" if re.search(r"[$€£%]|percent", span.text) else "how many"
    elif span.kind == "name":
        before, is_place = (
            re.subn(r"(?i)\b(?:in|at) $", "", before) if after[:1] not in "'\u2019" else (before, 0)
        )
        if re.match(r"['\u2019]s\b", after):
            after = after[2:]
            word = "whose"
        elif is_place:
            word = "where"
        elif len(before) == span.start and (" " in span.text or before.endswith("by ")):
            word = "who"
    return f"{before}{word if before else word.capitalize()}{after}".rstrip(" .!?:;\u3002") + "?"


def make_questions(sentence: str) -> Iterator[tuple[str, Span]]:
    """Yield up to `QUESTIONS_PER_SENTENCE` questions with their answers, of different kinds where possible.

    A sentence of fewer than `MIN_WORDS` words, or one that is already a question, yields none.
    """
    words = count_words(sentence)
    if words < MIN_WORDS or sentence.endswith("?"):
        return
    spans = [span for span in find_spans(sentence) if 2 * count_words(span.text) <= words]
    spans.sort(key=lambda span: (span.kind == "phrase", zlib.crc32(f"{span.text}{sentence}".encode())))
    kinds = [span.kind for span in spans]
    order = sorted(range(len(spans)), key=lambda index: kinds[:index].count(kinds[index]))
    for index in order[:QUESTIONS_PER_SENTENCE]:
        yield write_question(sentence, spans[index]), spans[index]


def _tag_token(token: re.Match[str]) -> str:
    """Return a token's class.

    D: date, N: number, C: capitalized, o: link within a name, p: determiner or preposition, f: other function word,
    v: probable verb or adverb, w: other word, and a full stop for punctuation.
    """
    text = token[0]
    if text in _NAME_LINKS:
        return "o"
    if token.lastgroup != "word":
        return {"date": "D", "number": "N"}.get(token.lastgroup or "", ".")
    word = text if len(text) > 1 and text.isupper() else text.lower()
    if word in _FUNCTION_WORDS:
        return "p" if word in _DETERMINERS or word in _PREPOSITIONS else "f"
    if text[0].isupper():
        return "C"
    return "v" if len(text) > 3 and text.endswith(("ed", "ly")) else "w"
