"""Choice of the interpreter for a run's skills: the whole text, or a plug-in's request parser."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from symphony_fl import registry
from symphony_fl.learning.skills import SKILLS
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.requests.interpretation import Interpreter
from symphony_fl.requests.skill_cards import SkillCard, cards_of
from symphony_fl.requests.whole_text import WholeTextInterpreter

ReaderName = Literal["auto", "model", "phrases"]
READERS: tuple[ReaderName, ...] = get_args(ReaderName)


@dataclass(frozen=True)
class RequestParser:
    """A plug-in that turns requests into steps.

    Attributes
    ----------
    name : unique among parsers.
    cards : the skills that it describes and parses.
    build : `build(cards, reader)` returns the interpreter for the cards of a run and the value of `--reader`.
    """

    name: str
    cards: Sequence[SkillCard]
    build: Callable[[Sequence[SkillCard], ReaderName], Interpreter]


def interpreter_of(skills: Sequence[str], reader: ReaderName) -> Interpreter:
    """What understands requests for these skills; its name says which it is.

    Parameters
    ----------
    reader : `model` is a pretrained encoder with a small decoder, downloaded once; `phrases` needs no download and
        knows fewer wordings; `auto` prefers the model.

    Raises
    ------
    NotDownloaded
        `model`: the encoder is not on this machine, and the hub does not give it.
    """
    cards = cards_of(skills)
    whole = [card for card in cards if _takes_whole_text(card, alone=len(cards) == 1)]
    if not whole:
        return _build_parser(cards, reader)
    others = [card for card in cards if card not in whole]
    return WholeTextInterpreter(whole, _build_parser(others, reader) if others else None)


def _takes_whole_text(card: SkillCard, *, alone: bool) -> bool:
    if any(card in parser.cards for parser in _list_parsers()):
        return False
    skill = SKILLS.get(card.skill)
    return isinstance(skill, PromptAnswer) or (alone and isinstance(skill, QuestionSkill))


def _build_parser(cards: Sequence[SkillCard], reader: ReaderName) -> Interpreter:
    """Use the latest parser that describes one of the skills, or else the bundled one, which matches phrases."""
    parsers = _list_parsers()
    matching = [parser for parser in parsers if any(card in parser.cards for card in cards)]
    return (matching[-1] if matching else parsers[0]).build(cards, reader)


def _list_parsers() -> list[RequestParser]:
    return [parser for parser, _ in registry.items("request_parsers").values()]
