"""Construction of a run's interpreter from its skills, request parsers, classifier and planner."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from symphony_fl import registry
from symphony_fl.environment import require_extra
from symphony_fl.requests.interpretation import Interpreter
from symphony_fl.requests.planning import Planner
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.routing import SkillRouter, collect_examples
from symphony_fl.requests.skill_cards import SkillCard, cards_of, is_open_ended
from symphony_fl.requests.skill_classifier import LAYERS, SkillClassifier

ReaderName = Literal["auto", "model", "phrases"]

logger = logging.getLogger(__name__)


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


def interpreter_of(skills: Sequence[str], reader: ReaderName, planner: str = "") -> SkillRouter:
    """Build the interpreter of requests for these skills.

    Parameters
    ----------
    reader : `model` routes and parses with a pretrained encoder, downloaded once; `phrases` needs no download, knows
        fewer wordings and asks the requester to choose among skills that take free text; `auto` prefers the model.
    planner : the model that clarifies and decomposes requests: a hub name, a folder, or an OpenAI-compatible endpoint
        as `URL#MODEL`, with its key in `SYMPHONY_PLANNER_API_KEY`. Empty to answer requests whole.

    Raises
    ------
    NotDownloaded
        `model`: the encoder is needed, is not cached and cannot be downloaded.
    RequestError, ModelError, MissingExtraError
        The planner cannot be used.
    """
    cards = cards_of(skills)
    claimed = [card for parser in _list_parsers() for card in parser.cards]
    whole = [card for card in cards if card.takes == "text" and card not in claimed]
    parsed = [card for card in cards if card not in whole]
    return SkillRouter(
        cards,
        whole,
        planner=_build_planner(planner, whole) if planner else None,
        parser=_build_parser(parsed, reader) if parsed or not whole else None,
        classifier=_build_classifier(whole, parsed, reader),
    )


def _build_classifier(
    whole: Sequence[SkillCard], parsed: Sequence[SkillCard], reader: ReaderName
) -> SkillClassifier | None:
    """Build the classifier that routes among the free-text skills `whole` and, as one class, the `parsed` ones.

    Return None for "phrases" or without training examples. If the encoder cannot be downloaded, raise NotDownloaded
    for "model", else warn and return None.
    """
    if reader == "phrases" or not (examples := collect_examples(whole, parsed)):
        return None
    from symphony_fl.learning.model.encoder import SentenceEncoder  # loads torch
    from symphony_fl.learning.model.modules.hub import NotDownloaded

    try:
        return SkillClassifier(examples, partial(SentenceEncoder().embed, layers=LAYERS))
    except NotDownloaded as error:
        if reader == "model":
            raise
        logger.warning("requesters will be asked to choose a skill: %s", error)
        return None


def _build_planner(name: str, whole: Sequence[SkillCard]) -> Planner:
    """Build a planner on the HTTP(S) endpoint or local model `name`, for the skills in `whole` that take any text.

    Raises RequestError if there is none.
    """
    summaries = [card.summary for card in whole if is_open_ended(card)]
    if not summaries:
        raise RequestError("planner: needs a skill that takes free text, and this run has none")
    if name.lower().startswith(("http://", "https://")):
        from symphony_fl.requests.planner_endpoint import EndpointModel

        return Planner(EndpointModel(name), summaries)
    require_extra("planner", ("llguidance",), "a local planner")
    from symphony_fl.requests.planner_model import LocalModel  # loads torch

    return Planner(LocalModel(name), summaries)


def _build_parser(cards: Sequence[SkillCard], reader: ReaderName) -> Interpreter:
    """Build the interpreter of the last registered parser that lists one of the cards, else of the bundled one."""
    parsers = _list_parsers()
    matching = [parser for parser in parsers if any(card in parser.cards for card in cards)]
    return (matching[-1] if matching else parsers[0]).build(cards, reader)


def _list_parsers() -> list[RequestParser]:
    """Return the request parsers in the order of their registration."""
    return [parser for parser, _ in registry.items("request_parsers").values()]
