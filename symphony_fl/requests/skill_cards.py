"""Skill cards: user-facing descriptions of skills, used to turn a request such as "flip abcd" into a task.

Request parsers register the cards of their skills. Any other skill takes the whole request, and may describe itself
with the attributes `description` and `example_requests`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Literal

from symphony_fl import registry
from symphony_fl.learning.skills import SKILLS, get_skill
from symphony_fl.requests import example_requests
from symphony_fl.requests.task_graph import Part
from symphony_fl.requests.tool_skills import preview_task

Takes = Literal["word", "digits", "numbers", "text"]
"""A skill's argument type: a word of letters; digits, joined or separate; two numbers; or the request's text."""


@dataclass(frozen=True)
class SkillCard:
    """A user-facing description of one skill.

    Attributes
    ----------
    skill : its name.
    summary : completes the sentence "I can ...".
    takes : its argument type.
    forms : templates of its question; `{0}` and `{1}` are the arguments, in any order that the skill accepts.
    meaning : its label in a trained request parser, if any.
    phrases : ways to ask for it if it has no such label; `{}` stands for an argument.
    examples : example requests, which train the router.
    """

    skill: str
    summary: str
    takes: Takes
    forms: tuple[str, ...] = ("{0}",)
    meaning: str = ""
    phrases: tuple[str, ...] = ()
    examples: tuple[str, ...] = ()

    @property
    def is_described(self) -> bool:
        """Whether the card says more than the skill's name."""
        return bool(self.examples) or self.summary != self.skill.replace("_", " ")


CARDS: tuple[SkillCard, ...] = (
    SkillCard("addition", "add two numbers", "numbers", ("{0} + {1}",), "add"),
    SkillCard(
        "larger",
        "say which of two numbers is larger",
        "numbers",
        ("{0} or {1}?",),
        phrases=(
            "which is larger, {} or {}",
            "the bigger of {} and {}",
            "is {} more than {}",
            "maximum of {} and {}",
        ),
    ),
    SkillCard(
        "smaller",
        "say which of two numbers is smaller",
        "numbers",
        ("{0} or {1}?",),
        phrases=(
            "which is smaller, {} or {}",
            "the lower of {} and {}",
            "is {} less than {}",
            "minimum of {} and {}",
        ),
    ),
    SkillCard(
        "next_number",
        "count on by one",
        "digits",
        ("{0}?",),
        phrases=(
            "what number comes after {}",
            "the number after {}",
            "count on from {}",
            "the successor of {}",
        ),
    ),
    SkillCard(
        "first_letter",
        "name the first letter of a word",
        "word",
        phrases=(
            "the first letter of {}",
            "what does {} begin with",
            "the initial of {}",
            "how does {} start",
        ),
    ),
    SkillCard(
        "gsm8k", "solve a word problem of grade-school mathematics", "text", examples=example_requests.GSM8K
    ),
    SkillCard("nq", "answer a question about facts", "text", examples=example_requests.NQ),
    SkillCard(
        "hotpotqa",
        "answer a question that combines several facts",
        "text",
        examples=example_requests.HOTPOTQA,
    ),
    SkillCard(
        "text2sql",
        "write a SQL query for a question about a database",
        "text",
        examples=example_requests.TEXT2SQL,
    ),
)
"""Cards of the built-in skills."""


def cards_of(skills: Iterable[str]) -> tuple[SkillCard, ...]:
    """Return the cards of these skills, in order: a parser's, else a built-in one, else a default for free text."""
    registered = (card for parser, _ in registry.items("request_parsers").values() for card in parser.cards)
    by_skill = {card.skill: card for card in (*CARDS, *registered)}
    return tuple(by_skill.get(skill) or _build_default_card(skill) for skill in skills)


def is_open_ended(card: SkillCard) -> bool:
    """Return whether a skill takes any text, unlike one that computes the answer from a fixed form."""
    return card.takes == "text" and not getattr(get_skill(card.skill), "computes_answer", False)


def question_of(card: SkillCard, values: Sequence[Part]) -> tuple[Part, ...]:
    """Fill `values` into the first of the card's templates that gives a question its skill accepts; else return ().

    Literal values can be in any order ("take 3 from 42"). In a subtraction that involves an earlier step's
    answer, the order is fixed.
    """
    skill = get_skill(card.skill)
    all_literal = all(isinstance(value, str) for value in values)
    for form in card.forms:
        if len(values) != form.count("{"):
            continue
        for order in permutations(values) if all_literal or "-" not in form else (values,):
            question = _fill_form(form, order)
            if len(values) == 1 and not all_literal:
                return question
            probe = _fill_form(
                form, [value if isinstance(value, str) else "91"[n] for n, value in enumerate(order)]
            )
            if preview_task(skill, "".join(map(str, probe))):
                return question
    return ()


def _fill_form(form: str, values: Sequence[Part]) -> tuple[Part, ...]:
    """Fill a form's placeholders with values, joining adjacent strings."""
    parts: list[Part] = []
    for segment in re.split(r"(\{\d\})", form):
        part = values[int(segment[1])] if segment.startswith("{") else segment
        if isinstance(part, str) and parts and isinstance(parts[-1], str):
            parts[-1] += part
        elif part != "":
            parts.append(part)
    return tuple(parts)


def _build_default_card(name: str) -> SkillCard:
    """Build a free-text card from a skill's `description`, or else its name, and its `example_requests`."""
    skill = SKILLS.get(name)
    summary = " ".join(getattr(skill, "description", "").split()) or name.replace("_", " ")
    return SkillCard(name, summary, "text", examples=tuple(getattr(skill, "example_requests", ())))
