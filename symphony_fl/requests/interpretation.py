"""What an interpreter makes of a request: clauses, which become a graph of subtasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import SkillCard, Takes, question_of
from symphony_fl.requests.task_graph import Part, Step, TaskGraph


@dataclass(frozen=True)
class Clause:
    """A step in the making.

    Attributes
    ----------
    text : what asks for it.
    cards : of its skill; several where each of them may be meant, none where no skill does it.
    values : what it is applied to, a number for the answer of that clause.
    """

    text: str
    cards: tuple[SkillCard, ...]
    values: tuple[Part, ...] = ()

    @property
    def card(self) -> SkillCard:
        """The first whose skill takes the values; else the first."""
        return next((card for card in self.cards if question_of(card, self.values)), self.cards[0])

    @property
    def question(self) -> tuple[Part, ...]:
        """What the skill is asked; empty where it does not take the values, or one is missing."""
        return question_of(self.card, self.values)


class Interpreter(Protocol):
    """Understands requests."""

    @property
    def name(self) -> str:
        """What it goes by: "phrases", "model" or "text"."""
        ...

    def clauses(self, text: str) -> list[Clause]:
        """In the order in which they are to be done; at the end those that no skill does.

        Raises
        ------
        RequestError
            The text asks for nothing that the network offers, or for something that other networks do.
        """
        ...

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """What an answer to the question "what should I use?" names."""
        ...


def graph_of(clauses: Sequence[Clause]) -> TaskGraph:
    """One step per clause that a skill does.

    Raises
    ------
    RequestError
        A clause without a question, or too many of them.
    """
    steps = tuple(Step(clause.card.skill, clause.question) for clause in clauses if clause.cards)
    return TaskGraph(steps, tuple(clause.text for clause in clauses if not clause.cards))


def not_offered(said: str) -> RequestError:
    """Says that nobody does this."""
    return RequestError(f"{said[:200]!r}: no agent in this network has a matching skill")
