"""The interpreter protocol: a request is parsed into clauses, which become a graph of subtasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import SkillCard, Takes, question_of
from symphony_fl.requests.task_graph import Part, Step, TaskGraph


@dataclass(frozen=True)
class Clause:
    """A parsed part of a request, which becomes a step once it is clear.

    Attributes
    ----------
    text : the words of the request that it comes from.
    cards : the candidate skills; several if it is ambiguous, none if no skill matches.
    values : its arguments. An integer refers to the answer of the clause with that index.
    """

    text: str
    cards: tuple[SkillCard, ...]
    values: tuple[Part, ...] = ()

    @property
    def card(self) -> SkillCard:
        """The first card whose skill accepts the values, or else the first card."""
        return next((card for card in self.cards if question_of(card, self.values)), self.cards[0])

    @property
    def question(self) -> tuple[Part, ...]:
        """The question for the skill; empty if a value is missing or not accepted."""
        return question_of(self.card, self.values)


class Interpreter(Protocol):
    """Parses requests into clauses."""

    @property
    def name(self) -> str:
        """The interpreter's name: "phrases", "model" or "text"."""
        ...

    def clauses(self, text: str) -> list[Clause]:
        """Parse a request into clauses in execution order, followed by those that match no skill.

        Raises
        ------
        RequestError
            The text matches none of the network's skills, or asks for a skill that this network lacks.
        """
        ...

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """Extract arguments of the type `takes`, such as numbers, from the reply to a clarifying question."""
        ...


def graph_of(clauses: Sequence[Clause]) -> TaskGraph:
    """Build a task graph with one step for each clause that has a skill.

    Raises
    ------
    RequestError
        A clause has no question, or there are too many clauses.
    """
    steps = tuple(Step(clause.card.skill, clause.question) for clause in clauses if clause.cards)
    return TaskGraph(steps, tuple(clause.text for clause in clauses if not clause.cards))


def not_offered(said: str) -> RequestError:
    """Return the error for a request that matches no skill."""
    return RequestError(f"{said[:200]!r}: no agent in this network has a matching skill")
