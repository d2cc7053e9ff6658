"""Requests composed of phrases, with their steps and arguments marked."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

from phrases import DIGITS, SUMS, TAKES, WORDS, Phrases, Piece
from spoken import JOINTS, QUESTIONS, REQUESTS, VERBS, doing

_SHOWING = ("write", "spell", "say", "read", "turn", "put", "give me", "print", "show", "type", "flip", "get")


class Composer:
    """Writes requests of one step or several, unclear ones, and some that no skill answers.

    Parameters
    ----------
    phrases : of single steps.
    structures : how steps are joined, in the notation of `structures.txt`.
    """

    def __init__(self, phrases: Phrases, structures: Sequence[str]) -> None:
        self._phrases = phrases
        self._structures = structures
        self._pick, self._chance = phrases.pick, phrases.chance
        self._unclear = [label for label in phrases.examples if "|" in label]

    def request(self) -> list[Piece]:
        """One request, with what people write around it."""
        phrases, examples = self._phrases, self._phrases.examples
        kind = float(phrases.rng.random())
        if kind < 0.42:
            skill = self._pick(list(TAKES))
            pieces = [(phrases.single(skill), skill)]
        elif kind < 0.8:
            pieces = self._compound()
        elif kind < 0.9:
            label = self._pick([*self._unclear, "again"])
            text = phrases.varied(self._pick(examples[label]))
            pieces = [(phrases.filled(text, TAKES.get(label.split("|")[0], "word")), label)]
        else:
            pieces = [
                (phrases.filled(self._pick(examples["other"]), self._pick(["word", "numbers"])), "other")
            ]
        return self._in_company(pieces)

    def _in_company(self, pieces: list[Piece]) -> list[Piece]:
        """With politeness, context and chatter."""
        phrases, examples = self._phrases, self._phrases.examples
        text, label = pieces[0]
        if label != "chatter" and text.strip() and self._chance(0.4):
            order, thing = text.split()[0] in VERBS, re.match("the |larg|small|high|low|big", text)
            others = ["hi, ", "hey, ", "please: ", "so, ", "ok, ", "question: "]
            pieces[0] = (self._pick(REQUESTS if order else QUESTIONS if thing else others) + text, label)
        ending = self._pick(["", "", "", " please", " pls", " for me", " thanks", ", thx"])
        pieces[-1] = (pieces[-1][0] + ending + self._pick([".", ".", "?", "!", "", ""]), pieces[-1][1])

        def chatter() -> str:
            return phrases.filled(self._pick(examples["chatter"]), "word" if self._chance(0.8) else "digits")

        while self._chance(0.35):
            pieces.insert(0, (chatter() + self._pick([". ", ". ", "! ", ", ", ": ", "... ", " "]), "chatter"))
        while self._chance(0.25):
            pieces.append((" " + chatter() + self._pick([".", "", "!"]), "chatter"))
        if self._chance(0.08):
            pieces.append((" " + phrases.filled(self._pick(examples["other"]), "word"), "other"))
        return pieces

    def _compound(self) -> list[Piece]:
        ways: dict[Callable[[], list[Piece]], int] = {
            self._structured: 56,
            self._sequence: 18,
            self._nested: 16,
            self._enclosed: 4,
            self._events: 6,
        }
        return self._pick([way for way, share in ways.items() for _ in range(share)])()

    def _structured(self) -> list[Piece]:
        """One of the structures, with skills, phrases and values in it."""
        structure = self._phrases.chosen(self._pick(self._structures))
        skills = self._skills_of(structure)
        pieces: list[Piece] = []
        text = ""
        for number, part in enumerate(re.split(r"(\{.*?\}| / )", structure.replace("\\n", "\n"))):
            if number % 2 == 0:
                text += part
            elif part == " / ":
                pieces.append((f"{text} ", "chatter"))
                text = ""
            elif " " not in part or part.endswith("context}"):
                text += self._phrases.context(part[1:-1])
            else:
                name, form = part[1:-1].split()
                pieces.append((text + self._phrases.said(skills[name], form), skills[name]))
                text = ""
        return [*pieces[:-1], (pieces[-1][0] + text, pieces[-1][1])]

    def _skills_of(self, structure: str) -> dict[str, str]:
        """Draw a skill for each placeholder of a structure."""
        first = self._first_skill()
        second = self._phrases.skill_after(first)
        chain = (first, second, self._phrases.skill_after(second))
        words, digits = (self._phrases.rng.permutation(some).tolist() for some in (WORDS, DIGITS))
        skills = dict(zip("abcwvxde", (*chain, *words[:3], *digits), strict=True))
        unclear = [label for label in self._unclear if TAKES[label.split("|")[0]] == "word"]
        return {
            **skills,
            "s": self._pick(SUMS),
            "t": self._pick(SUMS),
            "u": self._pick(unclear),
            "g": "again",
            "o": "other",
        }

    def _first_skill(self) -> str:
        return self._pick(WORDS) if self._chance(0.55) else self._pick(list(TAKES))

    def _first_order(self, skill: str) -> str:
        return self._phrases.filled(self._phrases.order(skill), TAKES[skill])

    def _sequence(self) -> list[Piece]:
        """Such as "sort dbca, then reverse it"."""
        phrases, skill = self._phrases, self._first_skill()
        text = self._first_order(skill) if self._chance(0.8) else phrases.single(skill)
        if self._chance(0.2):
            text = self._pick(["first ", "first, "]) + text
        elif self._chance(0.05):
            text = self._pick(["start by ", "begin by "]) + doing(self._first_order(skill))
        pieces = [(text, skill)]
        for _ in range(self._pick([1, 1, 1, 2, 3])):
            skill = phrases.skill_after(skill)
            joint = self._pick(JOINTS)
            if skill not in SUMS and self._chance(0.04):
                pieces.append((f" followed by {phrases.of_result(doing(phrases.order(skill)))}", skill))
                continue
            if joint.startswith("."):
                pieces[-1] = (pieces[-1][0] + ".", pieces[-1][1])
            pieces.append((joint.removeprefix(".") + phrases.next(skill), skill))
        return pieces

    def _nested(self) -> list[Piece]:
        """Such as "reverse the sorted letters of dbca"."""
        phrases, inner = self._phrases, self._pick(list(TAKES))
        outer, thing = phrases.skill_after(inner), phrases.thing(inner)
        if outer in SUMS:
            number = phrases.value("numbers")
            before = {
                "add": ["add {} to ", "{} plus ", "{} more than "],
                "subtract": ["subtract {} from ", "take {} from ", "{} less than "],
            }
            after = {
                "add": [" plus {}", " + {}", " increased by {}"],
                "subtract": [" minus {}", " - {}", " reduced by {}"],
            }
            if self._chance(0.5):
                return [(self._pick(before[outer]).replace("{}", number), outer), (thing, inner)]
            return [(thing, inner), (self._pick(after[outer]).replace("{}", number), outer)]
        text = phrases.varied(
            self._pick(
                [text for text in phrases.orders[outer] + phrases.things[outer] if text.count("{}") == 1]
            )
        )
        if self._chance(0.2):
            about = [
                one for one in phrases.orders[outer] if one.startswith(_SHOWING) and not one.endswith("{}")
            ]
            text = self._pick(about or [text])
        before_it, after_it = text.split("{}")
        if not before_it.strip():
            return [(thing, inner), (after_it, outer)]
        if after_it.strip():
            shown = before_it.strip() in _SHOWING
            return [(before_it, "chatter" if shown else outer), (thing, inner), (after_it, outer)]
        verbs = {
            skill: [text.split()[0] for text in phrases.orders[skill] if re.fullmatch(r"\w+ \{\}", text)]
            for skill in (inner, outer)
        }
        if self._chance(0.15) and all(verbs.values()):
            call = f"{self._pick(verbs[inner])}({phrases.value(TAKES[inner])}))"
            return [(f"{self._pick(verbs[outer])}(", outer), (call, inner)]
        ending = [text for text in phrases.orders[outer] + phrases.things[outer] if text.endswith("{}")]
        return [(phrases.varied(self._pick(ending)).replace("{}", ""), outer), (thing, inner)]

    def _enclosed(self) -> list[Piece]:
        """Such as "take the largest digit of 741 away from 20": the sum is asked for at its end."""
        skill = self._pick(SUMS)
        begins = {"add": ["add ", "put ", "now add "], "subtract": ["take ", "subtract ", "deduct "]}
        ends = {"add": [" to {}", " on top of {}"], "subtract": [" from {}", " away from {}", " off {}"]}
        ending = self._phrases.filled(self._pick(ends[skill]), "numbers")
        inner = self._pick(DIGITS)
        return [(self._pick(begins[skill]), "chatter"), (self._phrases.thing(inner), inner), (ending, skill)]

    def _events(self) -> list[Piece]:
        """Such as "I had 24 apples and bought 3 more, then ate 2"."""
        phrases, skill = self._phrases, self._pick(SUMS)
        start = re.split(r"[.,] (?:how|what)", phrases.story(skill))[0]
        pieces = [(phrases.filled(start, "numbers"), skill)]
        for _ in range(self._pick([1, 2])):
            skill = self._pick(SUMS)
            label = f"{skill}1"
            text = self._pick(phrases.examples[label]) if self._chance(0.5) else phrases.story(label)
            text = phrases.filled(text, "numbers")
            pieces.append((self._pick([", ", ". ", " ", ", "]) + text, skill))
        end = self._pick(["", ". how many are there now?", ". how many do I have?", "?"])
        return [*pieces[:-1], (pieces[-1][0] + end, skill)]
