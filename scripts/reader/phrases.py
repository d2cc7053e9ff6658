"""Phrases of single steps, drawn from the examples and varied."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
from spoken import (
    BOTH,
    DIGIT_NAMES,
    NOTHING,
    NUMBERS,
    NUMERIC_RESULTS,
    ONE_OF_TWO,
    ORIGINALS,
    QUESTIONS,
    RESULTS,
    SUM_FORMS,
    SYNONYMS,
    VALUES,
    VERBS,
    doing,
    done,
)

from symphony_fl.learning.skills import datasets
from symphony_fl.toy.symbolic import LETTERS

STORIES = Path(__file__).with_name("stories.txt")
STRUCTURES = Path(__file__).with_name("structures.txt")
DATA = Path(datasets.__file__).with_name("data")
"""Questions that ship with the skills; any word of theirs may be something to reverse."""

_COUNTED = re.compile(r"\{\} (?:o'clock|years|of us|minutes|kids)")
_NUMERIC = re.compile(r"number|pin|code|roll|ticket|meter|dice")

Piece = tuple[str, str]
"""A text and its label; what a skill is applied to stands between OPEN and CLOSE."""
OPEN, CLOSE = "\x01", "\x02"

TAKES = dict.fromkeys(("reverse", "sort", "duplicate", "next", "swap", "rotate"), "word")
TAKES |= {"max": "digits", "min": "digits", "add": "numbers", "subtract": "numbers"}
WORDS, DIGITS, SUMS = ([skill for skill, takes in TAKES.items() if takes == kind] for kind in NOTHING)
_THING = re.compile(
    r"the |largest|smallest|highest|lowest|biggest|reversed|sorted|double"
    r"|\{\} (?:plus|minus|\+|-|backw|in rev|sorted|with|rotated|alph|in alph|mirrored|reversed|but)"
)
_ADVERB = re.compile(r"\{\},? ((?!.*(?:\{\}|[.?:]| is | should| jumps| moves| wants|please)).*)")
_LETTERS_OF = re.compile(r"the (\w+ )?(letters|characters|letter|digit) (?:of|in) \{\}")


def read_stories(path: Path) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return word lists by name, and stories by label."""
    lists, stories = {}, defaultdict(list)
    for line in path.read_text(encoding="utf-8").splitlines():
        if found := re.match("([A-Z]+) = ", line):
            lists[found[1]] = re.split(r"\|(?![^\[]*\])", line[found.end() :])
        elif found := re.match(r"(\w+): ", line):
            stories[found[1]].append(line[found.end() :])
    return lists, dict(stories)


class Phrases:
    """Draws phrases.

    Parameters
    ----------
    examples : phrases by label.
    rng : draws all of it.
    """

    def __init__(self, examples: Mapping[str, Sequence[str]], rng: np.random.Generator) -> None:
        self.examples = examples
        self.rng = rng
        self.orders = {
            skill: [
                text
                for text in examples[skill]
                if text.split()[0] in VERBS and not re.search(r"[.?:]|, (?:so|how|what)", text)
            ]
            for skill in TAKES
        }
        self.things = {
            skill: [
                text
                for text in examples[skill]
                if _THING.match(text) and not re.search(r"[.?:]| is | should| jumps| moves| wants", text)
            ]
            for skill in TAKES
        }
        self._adverbs = {
            skill: [found[1] for text in examples[skill] if (found := _ADVERB.fullmatch(text))]
            for skill in WORDS
        }
        self._lists, self._stories = read_stories(STORIES)
        texts = " ".join(path.read_text(encoding="utf-8") for path in sorted(DATA.glob("*/train.jsonl")))
        counts = Counter(re.findall(r"\b[a-z]{3,8}\b", texts))
        written = " ".join(text for phrases in examples.values() for text in phrases)
        written += STRUCTURES.read_text(encoding="utf-8")
        often = Counter(re.findall("[a-z]+", written.lower()))
        self.written = sorted({word for word, count in often.items() if count >= 3} - set(VALUES))
        rare = {word for word, count in counts.items() if count <= 3}
        self._rare = sorted(rare - set(self.written))  # "pairs" is hardly ever something to reverse
        self.english = sorted({*counts, *VALUES, *often})

    def pick[T](self, items: Sequence[T]) -> T:
        return items[int(self.rng.integers(len(items)))]

    def chance(self, share: float) -> bool:
        return bool(self.rng.random() < share)

    def varied(self, text: str) -> str:
        for word, others in SYNONYMS:
            if word.search(text) and self.chance(0.3):
                text = word.sub(self.pick(others), text)
        return text

    def chosen(self, text: str) -> str:
        """With one of its texts for each [a|b]."""
        return re.sub(r"\[(.*?)\]", lambda found: self.pick(found[1].split("|")), text)

    def story(self, label: str) -> str:
        """Draw a request phrased as a story."""
        text = self.pick(self._stories[label])
        while name := re.search(r"\[([A-Z]{2,})\]|\b([A-Z]{2,})\b", text):
            text = text.replace(name[0], self.pick(self._lists[name[1] or name[2]]), 1)
        return re.sub(r"[ .]+$", "", self.chosen(text))

    def value(self, takes: str) -> str:
        """Draw a word, digits or a number, in a random notation."""
        if takes == "word":
            value = self.pick(VALUES if self.chance(0.5) else self._rare)
            if self.chance(0.06):
                value = self.pick([word for word in self.written if len(word) > 3])
            if self.chance(0.4):
                value = "".join(self.pick(LETTERS) for _ in range(self.rng.integers(2, 8)))
            elif self.chance(0.05):
                value = ", ".join(value)
            value = self.pick([value] * 8 + [value.upper(), value.capitalize()])
            quote = self.pick(["", "", "", "'", '"'])
            return f"{OPEN}{quote}{value}{quote}{CLOSE}"
        if takes == "digits":
            if self.chance(0.15):
                digits = [str(digit) for digit in self.rng.integers(0, 10, self.rng.integers(2, 5))]
                last = self.pick([" and ", ", ", ", and ", " or "])
                return f"{OPEN}{', '.join(digits[:-1])}{last}{digits[-1]}{CLOSE}"
            return f"{OPEN}{self.rng.integers(10, 10 ** self.rng.integers(2, 7))}{CLOSE}"
        number = int(self.rng.integers(0, self.pick([5, 5, 100, 1000])))
        return f"{OPEN}{NUMBERS[number] if number <= 12 and self.chance(0.3) else number}{CLOSE}"

    def filled(self, text: str, takes: str) -> str:
        while "{}" in text:
            text = text.replace("{}", self.value(takes), 1)
        return text

    def single(self, skill: str) -> str:
        """Draw a self-contained step; sometimes a minimal one, or one with its value missing."""
        kind, takes = self.rng.random(), TAKES[skill]
        if kind > (0.65 if takes == "numbers" else 0.9):
            return self.filled(self.story(skill), takes)
        if kind < 0.12:
            short = [
                text for text in self.examples[skill] if len(text.split()) < (6 if takes == "word" else 4)
            ]
            return self.filled(self.pick(short), takes)
        if kind < 0.19:
            return self.filled(self.varied(self.pick(self.examples[f"{skill}0"])), takes)
        if kind < 0.23:
            text = self.varied(self.pick(self.orders[skill] + self.things[skill]))
            missing = self.pick(NOTHING[takes].split("|"))
            text = text.replace("{}", missing, 1 if takes == "numbers" and self.chance(0.5) else -1)
            return self.filled(re.sub(" +", " ", text), takes)
        return self.filled(self.varied(self.pick(self.examples[skill])), takes)

    def order(self, skill: str) -> str:
        """Often one of the shortest: most people write "sort dbca"."""
        short = [text for text in self.orders[skill] if len(text.split()) < 4]
        return self.varied(self.pick(short if short and self.chance(0.25) else self.orders[skill]))

    def thing(self, skill: str) -> str:
        return self.filled(self.varied(self.pick(self.things[skill])), TAKES[skill])

    def of_result(self, text: str, results: Sequence[str] = RESULTS) -> str:
        """Apply the phrase to "it", to "its letters", or to an implicit object."""
        kind = self.rng.random()
        if kind < 0.35:
            named = _LETTERS_OF.sub(
                lambda found: f"{self.pick(['its', 'the', 'all its'])} {found[1] or ''}{found[2]}", text
            )
            text = named if named != text else re.sub(r" (?:of|in) \{\}", "", text)
        elif kind < 0.45:
            text = re.sub(r"(?: (?:of|in|from|for))? \{\}", "", text)
        return re.sub(" +", " ", text.replace("{}", self.pick(results))).strip()

    def next(self, skill: str) -> str:
        """Draw an instruction that uses the previous step's result."""
        if TAKES[skill] == "word":
            return self.of_result(self.order(skill))
        if TAKES[skill] == "digits":
            ask = self.varied(self.pick(self.things[skill]))
            ask = self.pick(QUESTIONS) + ask if self.chance(0.6) else self.order(skill)
            return self.of_result(ask, NUMERIC_RESULTS)
        if self.chance(0.6):
            return self.filled(self.varied(self.pick(self.examples[f"{skill}1"])), "numbers")
        text = self.pick([text for text in self.orders[skill] if text.count("{}") == 2])
        result = self.pick(["it", "that", "the result"])
        last = r"\{\}(?!.*\{\})"  # "subtract 3 from it", but "decrease it by 3"
        return self.filled(re.sub(r"\{\}" if " by " in text else last, result, text, count=1), "numbers")

    def skill_after(self, skill: str) -> str:
        """One that can be applied to its result."""
        if TAKES[skill] == "word":
            return self.pick([other for other in WORDS if other != skill])
        return self.pick(SUMS + DIGITS if skill in SUMS else SUMS)

    def context(self, name: str) -> str:
        """Draw a value, or a sentence that introduces one before the instruction."""
        kind, _, context = name.partition(" ")
        if not context and kind != "context":
            return self.value(kind)
        told = [
            text for text in self.examples["chatter"] if text.count("{}") == 1 and not _COUNTED.search(text)
        ]
        numeric = [text for text in told if _NUMERIC.search(text)]
        if context:
            return self.filled(self.pick(numeric), "digits")
        return self.filled(self.pick([text for text in told if text not in numeric]), "word")

    def said(self, skill: str, form: str) -> str:
        """Phrase a step in a form that structures name; "!" adds the value to "doing" and "done"."""
        if skill not in TAKES:
            return self._said_otherwise(skill, form)
        takes = TAKES[skill]
        if takes == "numbers" and form in SUM_FORMS[skill]:
            return self.filled(self.pick(SUM_FORMS[skill][form].split("|")), takes)
        match form:
            case "order":
                return self.filled(self.order(skill), takes)
            case "next":
                return self.next(skill)
            case "thing":
                return self.thing(skill)
            case "adjective":
                return self.pick(DIGIT_NAMES[skill])
            case "doing" | "done":
                return self.of_result((doing if form == "doing" else done)(self.order(skill)))
            case "doing!" | "done!":
                return self.filled((doing if form == "doing!" else done)(self.order(skill)), takes)
            case "how":
                return self.varied(self.pick(self._adverbs[skill]))
            case "its":
                return self.of_result(self.varied(self.pick(self.things[skill])))
            case "original" if takes != "numbers":
                return self._applied(skill, self.pick(ORIGINALS[takes].split("|")))
            case "original":
                return self.filled(self.order(skill), takes)
            case "first" | "second":
                return self._applied(skill, self.pick(ONE_OF_TWO[form]))
            case "both":
                return self._applied(skill, self.pick(BOTH))
            case "pair":
                pair = self.pick(["{} and {}", "both {} and {}", "the words {} and {}", "{} and also {}"])
                return self.filled(self._applied(skill, pair), takes)
        verbs = [text.split()[0] for text in self.orders[skill] if re.fullmatch(r"\w+ \{\}", text)]
        if form == "past":
            return done(self.pick(verbs)).strip() if verbs else self.said(skill, "how")
        if form == "verb" and verbs and self.chance(0.8):
            return self.pick(verbs)
        short = [text for text in self.orders[skill] if _LETTERS_OF.search(text) or " of {}" in text]
        return re.sub(
            r" (?:of|in|from) \{\}|\{\}", "", self.varied(self.pick(short or self.orders[skill]))
        ).strip()

    def _said_otherwise(self, label: str, form: str) -> str:
        """Phrase an unsupported step, an ambiguous one, or a repetition of the last."""
        text = self.pick(
            [text for text in self.examples[label] if text.count("{}") == (0 if form == "question" else 1)]
        )
        if form in ("order", "digits"):
            return self.filled(text, "digits" if form == "digits" else "word")
        return self.of_result(text)

    def _applied(self, skill: str, value: str) -> str:
        """Draw an instruction, or a question for a digit, about this value."""
        return self.varied(self.pick(self.orders[skill] + self.things[skill])).replace("{}", value, 1)
