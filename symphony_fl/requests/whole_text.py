"""Requests for skills that take free text, such as a user's rows: one step with the whole text."""

from __future__ import annotations

from collections.abc import Sequence

from symphony_fl.requests.interpretation import Clause
from symphony_fl.requests.skill_cards import SkillCard, Takes


class WholeTextInterpreter:
    """An `Interpreter` that neither splits nor rejects a request. Of several cards, the requester chooses."""

    name = "text"

    def __init__(self, cards: Sequence[SkillCard]) -> None:
        self._cards = tuple(cards)

    def clauses(self, text: str) -> list[Clause]:
        """Return one clause with the whole text as its only value and all skills as its candidates."""
        return [Clause(text, self._cards, (text,))]

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """Return the whole text as the only value, ignoring `takes`."""
        return (text,)
