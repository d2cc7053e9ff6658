"""Long chains of steps on one word, read part by part.

The parser reads a request as a whole, and loses count where it has many steps. Each part by itself is a short request
about the word: "cab -> rotate -> sort -> double" has "cab: rotate", "cab: sort" and "cab: double".
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from symphony_fl.toy.requests.parsing.parser import Parser
from symphony_fl.toy.requests.parsing.programs import WORD_SKILLS, ParsedStep
from symphony_fl.toy.requests.words import Word, words_of

FEWEST = 4
"""Parts from which on it is worth it: the parser reads shorter chains well."""
MOST = 16
_ITEMS = r"\bstep \w+:|\n|->|=>|\u2192|\||>|;|\(?\b\d{1,2}\)|\b\d{1,2}\.(?=\s)"
_SENTENCES = _ITEMS + r"|[.!?:](?=\s|$)|\bthen\b|\bafter that\b|\bfinally\b"
_CLAUSES = _SENTENCES + r"|,|\band\b"
_OTHER_ORDER = re.compile(r"\b(?:before|beforehand|between|until|prior|once you|after you)\b", re.IGNORECASE)
"""Where one of these stands, steps are not done in the order in which they are told."""
_UNSAID = re.compile(
    r"\b(?:once )?(?:again|more)\b|\bone more time\b|\bin that order\b|\band\W*$|^\W*and\b", re.IGNORECASE
)
"""What says nothing about a part by itself."""
_TIMES = re.compile(r"\btwice\b|\btimes\b|\bthrice\b|\bx ?\d|\d ?x\b", re.IGNORECASE)
_AROUND = " \t.,:;!?-*"


def chained(
    parser: Parser, text: str, words: Sequence[Word], whole: tuple[ParsedStep, ...]
) -> tuple[ParsedStep, ...]:
    """The steps that the parts of a text come to; `whole`, as the parser read all of it, where they do not say.

    Parameters
    ----------
    words : of the text.
    """
    value = _changed(whole, words)
    if value is None or len(whole) < 2 or _OTHER_ORDER.search(text):
        return whole
    for joints in (_ITEMS, _SENTENCES, _CLAUSES):
        parts = list(_parts(text, joints, value))
        if FEWEST <= len(parts) <= MOST:
            found = _skills(parser, parts, value.text)
            if len(found) >= FEWEST:
                later = (ParsedStep((skill,), (f"#{number}",)) for number, skill in enumerate(found[1:]))
                return (ParsedStep((found[0],), whole[0].arguments), *later)
    return whole


def _changed(steps: Sequence[ParsedStep], words: Sequence[Word]) -> Word | None:
    """The word whose letters the first step changes, where each other step changes the last one's result."""
    for number, step in enumerate(steps):
        if len(step.skills) != 1 or step.skills[0] not in WORD_SKILLS:
            return None
        if number and step.arguments != (f"#{number - 1}",):
            return None
    first = steps[0].arguments[0] if steps else None
    return words[first] if isinstance(first, int) else None


def _parts(text: str, joints: str, value: Word) -> Iterator[tuple[str, bool]]:
    """The parts of a text between joints, and whether each names the word."""
    start = 0
    for joint in [*re.finditer(joints, text, re.IGNORECASE), None]:
        end = len(text) if joint is None else joint.start()
        said = _UNSAID.sub("", text[start:end]).strip(_AROUND)
        if said:
            yield said, start <= value.start < end
        start = end if joint is None else joint.end()


def _skills(parser: Parser, parts: Sequence[tuple[str, bool]], value: str) -> list[str]:
    """What the parts come to; empty where one is not understood."""
    found: list[str] = []
    for said, named in parts:
        if said.lower() in WORD_SKILLS:
            found.append(said.lower())
            continue
        words = words_of(said if named else f"{value}: {said}")
        if named and len(words) == 1:
            continue
        parsed = parser.parse(words)
        _, steps = parsed.programs[0]
        if not steps and parsed.undone.max() < 0.5:
            continue  # thanks, or the word alone
        if named and steps and not steps[0].skills:
            continue
        changed = _changed(steps, words)
        if changed is None or changed.text != value or (len(steps) > 1 and not _TIMES.search(said)):
            return []
        found += [step.skills[0] for step in steps]
    return found
