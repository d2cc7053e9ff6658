"""Requests with the programs that they ask for, composed of phrases (for `fit_parser.py`)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from company import Company, read_lists
from marked import UNDONE, UNDONE_END, Example, Unfit, read_marked
from phrases import CLOSE, DIGITS, OPEN, SUMS, TAKES, WORDS, Phrases
from spoken import ABSENT, BESIDES, GOING_ON, JOINTS, NUMBERS, SHORT_WORDS, TENS, TOTALS, doing, done

from symphony_fl.toy.requests.parsing.programs import MOST_STEPS, Argument, ParsedStep

HERE = Path(__file__).parent
SIGNS = {"\u00ab": UNDONE, "\u00bb": UNDONE_END, "\\n": "\n", "\u27e6": "[", "\u27e7": "]"}
"""What stands in the files for something that has another meaning there, or none."""
_FROM = {
    "next": ("order", True),
    "its": ("thing", True),
    "its state": ("state", True),
    "doing": ("order", True),
    "done": ("order", True),
    "doing!": ("order", False),
    "done!": ("order", False),
}
"""Forms that are made of others; and whether they are about an earlier result."""


def read_whole(path: Path) -> list[tuple[str, str]]:
    """(text, program) of every line; a line has the last program above it, and `*3` after that draws it three times."""
    rows: list[tuple[str, str]] = []
    program = often = ""
    for line in path.read_text(encoding="utf-8").splitlines():
        if line.startswith("=>"):
            program, _, often = line[2:].strip().partition(" *")
        elif line and not line.startswith("#"):
            rows += [(line, program)] * int(often or 1)
    return rows


class Programs:
    """Draws requests.

    Parameters
    ----------
    phrases : of single steps.
    whole : texts with their programs, in the notation of `whole.txt`.
    """

    def __init__(self, phrases: Phrases, whole: Mapping[str, Sequence[tuple[str, str]]]) -> None:
        self.rng = phrases.rng
        self._phrases = phrases
        self._whole = whole
        self._company = Company(phrases, read_lists(HERE / "company.txt"))
        self._forms = read_lists(HERE / "forms.txt")
        self._alones = [row for row in whole["whole"] if row[1] and ";" not in row[1]]
        self._pick, self._chance = phrases.pick, phrases.chance

    def example(self) -> Example:
        """One request."""
        while True:
            try:
                return self._example()
            except Unfit:
                continue

    def _example(self) -> Example:
        ways = {self._single: 16, self._chain: 20, self._events: 6, self._nothing: 3, self._unclear: 3}
        ways |= {
            self._joined: 20,
            self._nested: 10,
            "chains": 50,
            "whole": 40,
            "unclear": 22,
            "corrections": 40,
        }
        way = self._pick([way for way, share in ways.items() for _ in range(share)])
        text, program = self._written(*self._pick(self._whole[way])) if isinstance(way, str) else way()
        return read_marked(self._company.misspelt(self._company.around(text, bool(program))), program)

    def _single(self) -> tuple[str, list[ParsedStep]]:
        phrases, skill = self._phrases, self._pick(list(TAKES))
        text = phrases.single(skill)
        if TAKES[skill] != "numbers" and self._chance(0.04):  # "the largest digit of cab"
            text = phrases.filled(self._pick(phrases.examples[skill]), "digits" if skill in WORDS else "word")
        needs = 2 if skill in SUMS else 1
        found = text.count(OPEN)
        several = (skill in SUMS and found > 2) or (needs == 1 and found > 1)
        if several:
            return self._single()
        arguments: list[Argument] = [*range(found), *[None] * (needs - found)]
        return text, [ParsedStep((skill,), tuple(arguments))]

    def _chain(self) -> tuple[str, list[ParsedStep]]:
        phrases, skill = self._phrases, self._pick(list(TAKES))
        text = phrases.filled(
            phrases.order(skill) if self._chance(0.7) else self._pick(phrases.examples[skill]), TAKES[skill]
        )
        steps = [ParsedStep((skill,), tuple(range(text.count(OPEN))))]
        same = [self._pick(JOINTS)] if self._chance(0.5) else JOINTS  # many people join all steps in one way
        for _ in range(self._pick([1, 1, 1, 2, 2, 3, 4, 5, 6, 8])):
            skill = phrases.skill_after(skill)
            joint, said = self._pick(same), phrases.next(skill)
            values = range(text.count(OPEN), text.count(OPEN) + said.count(OPEN))
            text += joint + said
            steps.append(ParsedStep((skill,), (f"#{len(steps) - 1}", *values)))
        return text, steps[:MOST_STEPS]

    def _events(self) -> tuple[str, list[ParsedStep]]:
        """Such as "I had 24 apples and bought 3 more, then ate 2"."""
        phrases, skill = self._phrases, self._pick(SUMS)
        text = phrases.filled(re.split(r"[.,] (?:how|what)", phrases.story(skill))[0], "numbers")
        steps = [ParsedStep((skill,), (0, 1))]
        for _ in range(self._pick([1, 1, 2])):
            skill = self._pick(SUMS)
            told = (
                self._pick(phrases.examples[f"{skill}1"]) if self._chance(0.3) else phrases.story(f"{skill}1")
            )
            steps.append(ParsedStep((skill,), (f"#{len(steps) - 1}", text.count(OPEN))))
            text += self._pick([", ", ". ", " ", " and ", ", and ", ", then ", ". then ", "; "])
            text += phrases.filled(told, "numbers")
        if text.count(OPEN) != len(steps) + 1:
            raise Unfit(text)
        return text + self._pick(["", "", *TOTALS]), steps

    def _nested(self) -> tuple[str, list[ParsedStep]]:
        """Such as "move the first letter of the reversal of cab to the end"."""
        phrases = self._phrases
        inner = self._pick(WORDS + WORDS + SUMS)
        outer = self._pick([skill for skill in (WORDS if inner in WORDS else DIGITS) if skill != inner])
        said = phrases.chosen(self._pick(self._forms[f"{outer} {self._pick(['order', 'thing'])}"]))
        if self._chance(0.5):
            said = phrases.varied(self._pick(phrases.orders[outer] + phrases.things[outer]))
        if said.count("{}") != 1:
            raise Unfit(said)
        text = said.replace("{}", self._step_said(inner, "thing"))
        return text, [ParsedStep((inner,), tuple(range(text.count(OPEN)))), ParsedStep((outer,), ("#0",))]

    def _joined(self) -> tuple[str, list[ParsedStep]]:
        """Two requests of single steps in whatever words: unrelated, or the second goes on with the first's result."""
        text, steps = self._alone()
        ended = text.endswith((".", "?", "!"))
        if self._chance(0.5):
            skill = self._phrases.skill_after(steps[0].skills[0])
            before, joint = text.count(OPEN), self._pick(GOING_ON if ended else JOINTS)
            text += joint + self._step_said(skill, "next")
            return text, [*steps, ParsedStep((skill,), ("#0", *range(before, text.count(OPEN))))]
        other, more = self._alone()
        arguments = tuple(one + text.count(OPEN) for one in more[0].arguments if isinstance(one, int))
        joint = self._pick(BESIDES if ended else [*BESIDES, ", and ", " and ", ", then ", "; ", ", "])
        joint = joint.removeprefix(".") if ended else joint
        return text + joint + other, [*steps, ParsedStep(more[0].skills, arguments)]

    def _alone(self) -> tuple[str, list[ParsedStep]]:
        """Draw a one-step request that names all its arguments."""
        text, steps = self._written(*self._pick(self._alones)) if self._chance(0.7) else self._single()
        if len(steps) != 1 or None in steps[0].arguments or UNDONE in text:
            raise Unfit(text)
        return text.strip(), steps

    def _nothing(self) -> tuple[str, list[ParsedStep]]:
        phrases = self._phrases
        name = "other" if self._chance(0.8) else "chatter"
        text = phrases.filled(self._pick(phrases.examples[name]), self._pick(["word", "numbers"]))
        return f"{UNDONE}{text}{UNDONE_END}", []

    def _unclear(self) -> tuple[str, list[ParsedStep]]:
        phrases = self._phrases
        label = self._pick([*(label for label in phrases.examples if "|" in label), "again"])
        skills = tuple(label.split("|")) if "|" in label else ()
        takes = TAKES[skills[0]] if skills else "word"
        text = phrases.filled(phrases.varied(self._pick(phrases.examples[label])), takes)
        found = text.count(OPEN)
        needs = 2 if takes == "numbers" else 1
        if found > needs:
            return self._unclear()
        arguments: list[Argument] = [*range(found), *[None] * (needs - found)]
        return text, [ParsedStep(skills if len(skills) < 3 else (), tuple(arguments))]

    def _written(self, text: str, program: str) -> tuple[str, list[ParsedStep]]:
        """Fill a template line with skills, phrases and values."""
        phrases = self._phrases
        skills = self._skills()
        lacking = program.count(";") == 0 and "?" not in program and bool(program) and self._chance(0.14)
        values: dict[str, list[int]] = {"": []}
        made = ""
        for number, part in enumerate(re.split(r"(\{.*?\})", phrases.chosen(text))):
            if number % 2 == 0:
                made += part
                continue
            name, _, form = part[1:-1].partition(" ")
            before = made.count(OPEN)
            if form and name in skills:
                said = self._step_said(skills[name], form)
            elif form == "other":
                said = f"{UNDONE}{phrases.said('other', name)}{UNDONE_END}"
            elif form:
                said = phrases.context(part[1:-1])
            elif lacking and self._chance(0.5):
                said = self._pick(ABSENT[name[0]].split("|"))
                values[name] = [-1]
            else:
                said = self._value(name[0])
            made += said
            values.setdefault(name, []).extend(range(before, made.count(OPEN)))
        if [-1] in values.values():  # a value that is missing has no place
            program = re.sub(
                r"\$(\w+)", lambda found: "_" if values.get(found[1]) == [-1] else found[0], program
            )
        for sign, meant in SIGNS.items():
            made = made.replace(sign, meant)
        return made, [
            _step(step.split(), skills, values, place)
            for place, step in enumerate(filter(None, program.split(";")))
        ]

    def _step_said(self, skill: str, form: str) -> str:
        """Phrase a step in a form of `forms.txt` or of `Phrases.said`."""
        phrases = self._phrases
        kind, of_result = _FROM.get(form, (form, False))
        if skill in SUMS and of_result:
            kind, of_result = form, False
        if form == "next" and skill not in SUMS and self._chance(0.3):
            return phrases.filled(phrases.chosen(self._pick(self._forms[f"{skill} next"])), TAKES[skill])
        told = self._forms.get(f"{skill} {kind}", [])
        if not told or (self._chance(0.5) and "state" not in form):
            return phrases.said(skill, form)
        text = phrases.chosen(self._pick(told))
        text = doing(text) if form.startswith("doing") else done(text) if form.startswith("done") else text
        return phrases.of_result(text) if of_result else phrases.filled(text, TAKES[skill])

    def _value(self, kind: str) -> str:
        """Words of the letters that the skills take are more frequent than in phrases."""
        if kind == "w" and self._chance(0.5):
            quote = self._pick(["", "", "", "'", '"'])
            return f"{OPEN}{quote}{self._pick(SHORT_WORDS)}{quote}{CLOSE}"
        if kind == "n" and self._chance(0.07):
            said = self._pick(TENS) + self._pick(
                ["", *("- "[n % 2] + unit for n, unit in enumerate(NUMBERS[1:10]))]
            )
            return f"{OPEN}{said}{CLOSE}"
        return self._phrases.value({"w": "word", "d": "digits", "n": "numbers"}[kind])

    def _skills(self) -> dict[str, str]:
        first = self._pick(WORDS) if self._chance(0.55) else self._pick(list(TAKES))
        second = self._phrases.skill_after(first)
        chain = (first, second, self._phrases.skill_after(second))
        words, digits = (self._phrases.rng.permutation(some).tolist() for some in (WORDS, DIGITS))
        return dict(zip("abcWVXDE", (*chain, *words[:3], *digits), strict=True)) | {
            "S": self._pick(SUMS),
            "T": self._pick(SUMS),
        }


def _step(
    said: Sequence[str], skills: Mapping[str, str], values: Mapping[str, Sequence[int]], place: int
) -> ParsedStep:
    """Parse a step such as `W $W`, `subtract 1 $n1`, `max|min $d1` or `? _`; see `chains.txt` and `unclear.txt`."""
    name, *parts = said
    named = () if name == "?" else tuple(skills.get(one, one) for one in name.split("|"))
    arguments: list[Argument] = []
    for part in parts:
        if part == "_":
            arguments.append(None)
        elif part.isdigit():
            arguments.append(f"#{int(part) - 1}")
        else:
            arguments += values.get(part[1:], ())
    needs = 2 if named and named[0] in SUMS else 1
    if len(arguments) != needs or any(isinstance(one, str) and int(one[1:]) >= place for one in arguments):
        raise Unfit(f"step {' '.join(said)}: takes {needs}, not {arguments} of {dict(values)}")
    return ParsedStep(named, tuple(arguments))
