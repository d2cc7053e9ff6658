"""Requests for skills that take free text, such as a user's rows: one step with the whole text."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress

from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import SkillCard, Takes


class WholeTextInterpreter:
    """An `Interpreter` that neither splits nor rejects a request.

    Parameters
    ----------
    cards : the skills that take free text. Of several, the request names one, or the requester is asked.
    parser : the interpreter of the run's other skills. It gets only the requests that it understands completely.
    """

    def __init__(self, cards: Sequence[SkillCard], parser: Interpreter | None = None) -> None:
        self._cards = tuple(cards)
        self._parser = parser

    @property
    def name(self) -> str:
        return "text" if self._parser is None else self._parser.name

    def clauses(self, text: str) -> list[Clause]:
        named = tuple(card for card in self._cards if _mentions_skill(text, card.skill))
        if self._parser is not None and not named:
            with suppress(RequestError):
                clauses = self._parser.clauses(text)
                if all(clause.cards and clause.question for clause in clauses):
                    return clauses
        return [Clause(text, named or self._cards, (text,))]

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        return (text,) if self._parser is None else self._parser.values(takes, text)


def _mentions_skill(text: str, skill: str) -> bool:
    words = re.escape(skill).replace("_", "[_ ]")
    return re.search(rf"\b{words}\b", text, re.IGNORECASE) is not None
