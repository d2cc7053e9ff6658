"""Routing of a request to a skill that takes it whole, or to the request parser of the other skills."""

from __future__ import annotations

import logging
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from symphony_fl.requests.clarification import ClarifyingQuestion, question_about
from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.planning import Planner, build_graph
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import SkillCard, Takes, is_open_ended, question_of
from symphony_fl.requests.skill_classifier import SkillClassifier
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.requests.whole_text import WholeTextInterpreter

PARSED = ""
"""Stands for all parsed skills together, in place of a skill name."""
_CONNECTIVES = frozenset("and then it the word please".split())

logger = logging.getLogger(__name__)

_Readings = Mapping[SkillCard, list[Clause]]


class SkillRouter:
    """The `Interpreter` of a run.

    Parameters
    ----------
    cards : all skills of the run.
    whole : those that take a request unparsed.
    parser : the interpreter of the others, if there are any.
    classifier : chooses among the names of `whole` and `PARSED`; None to ask the requester instead.
    planner : clarifies and decomposes requests for open-ended skills.
    """

    def __init__(
        self,
        cards: Sequence[SkillCard],
        whole: Sequence[SkillCard] = (),
        parser: Interpreter | None = None,
        classifier: SkillClassifier | None = None,
        planner: Planner | None = None,
    ) -> None:
        self._cards = {card.skill: card for card in cards}
        counts = Counter(card.summary for card in whole)
        self._whole = {  # summaries are the choices of a clarifying question, so they must differ
            card.skill: replace(card, summary=card.skill) if counts[card.summary] > 1 else card
            for card in whole
        }
        self._parser = parser or WholeTextInterpreter(list(self._whole.values()))
        self._has_parser = parser is not None
        self._classifier = classifier
        self._planner = planner

    @property
    def name(self) -> str:
        """The name of the wrapped request parser, or "text" without one."""
        return self._parser.name

    @property
    def skills(self) -> tuple[str, ...]:
        """Names of the run's skills."""
        return tuple(self._cards)

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """Extract arguments from the reply to a clarifying question: all of it for "text", else the parser's."""
        return (text,) if takes == "text" else self._parser.values(takes, text)

    def clauses(self, text: str) -> list[Clause]:
        """Route a request to a free-text skill or to the parser, and return its clauses.

        If the skill cannot be decided, return one clause with all candidates, so that the requester is asked. Raises
        RequestError if no skill matches.
        """
        readings = self._list_readings(text)
        if not readings:
            return self._parser.clauses(text)
        card = self._route(text, readings)
        return [Clause(text, tuple(readings), (text,))] if card is None else readings[card]

    def read_as(self, skill: str, text: str) -> list[Clause]:
        """Return the clauses of a request for the skill that the requester named.

        Raises
        ------
        RequestError
            The run has no such skill, or the skill is parsed and the text asks for something else.
        """
        if skill not in self._cards:
            raise RequestError(f"skill = {skill[:64]!r}: must be one of {', '.join(self._cards)}")
        card = self._cards[skill]
        unparsed = [Clause(text, (card,), (text,))]
        if skill in self._whole:
            return unparsed
        with suppress(RequestError):
            clauses = self._parser.clauses(text)
            if all(card in clause.cards for clause in clauses if clause.cards):
                return [replace(clause, cards=(card,)) if clause.cards else clause for clause in clauses]
        if not unparsed[0].question:
            raise RequestError(
                f"skill = {skill!r}: can only {card.summary}, which {text[:200]!r} does not ask"
            )
        return unparsed

    def apply_choice(self, text: str, reply: str) -> tuple[ClarifyingQuestion, list[Clause]] | None:
        """Treat `reply` as a choice among the skills that match `text`, by name or summary.

        Return (the question that offered the choice, the chosen clauses), or None if there was no choice or the reply
        names none. The classifier is not consulted: it may have been unavailable when the question was asked.
        """
        readings = self._list_readings(text)
        chosen = [card for card in readings if reply.strip() in (card.summary, card.skill or card.summary)]
        if len(readings) < 2 or not chosen:
            return None
        question = question_about([Clause(text, tuple(readings), (text,))])
        return None if question is None else (question, readings[chosen[0]])

    def get_planner(self, graph: TaskGraph) -> Planner | None:
        """Return the planner if there is one and the graph's first skill takes any text unparsed, else None."""
        card = self._whole.get(graph.steps[0].skill)
        return self._planner if card is not None and is_open_ended(card) else None

    def decompose(self, whole: Step, subquestions: Sequence[str], *, reroute: bool) -> TaskGraph:
        """Build the task graph that answers `subquestions` before the request `whole`.

        They go to the request's skill, or with `reroute` to the free-text skills that the classifier picks.
        """
        cards = [card for card in self._whole.values() if reroute and is_open_ended(card)]
        routed = [self._classify(text, cards) if len(cards) > 1 else None for text in subquestions]
        skills = [whole.skill if card is None else card.skill for card in routed]
        return build_graph(whole, list(zip(skills, subquestions, strict=True)))

    def _list_readings(self, text: str) -> _Readings:
        """Return the candidate clauses by skill card, for each free-text skill that accepts the request.

        If there is any, and the parser understands all of the request, its clauses are added under a `PARSED` card.
        """
        readings = {
            card: [Clause(text, (card,), (text,))]
            for card in self._whole.values()
            if question_of(card, (text,))
        }
        if readings and self._has_parser:
            with suppress(RequestError):
                clauses = self._parser.clauses(text)
                if all(clause.cards and clause.question for clause in clauses):
                    summary = ", then ".join(clause.card.summary for clause in clauses)
                    readings[SkillCard(PARSED, summary, "text")] = clauses
        return readings

    def _route(self, text: str, readings: _Readings) -> SkillCard | None:
        """Choose a candidate card: the only one, one that the text names explicitly, or the classifier's; else None."""
        for card, clauses in readings.items():
            explicit = _is_command(text, clauses) if card.skill == PARSED else _has_prefix(text, card.skill)
            if explicit or len(readings) == 1:
                return card
        return self._classify(text, list(readings))

    def _classify(self, text: str, cards: Sequence[SkillCard]) -> SkillCard | None:
        """Return the classifier's choice among `cards`, or None without a classifier trained on all of them."""
        by_name = {card.skill: card for card in cards}
        if self._classifier is None or not by_name.keys() <= self._classifier.names:
            return None
        return by_name[self._classifier.classify(text, list(by_name))]


def collect_examples(whole: Sequence[SkillCard], parsed: Sequence[SkillCard]) -> dict[str, list[str]]:
    """Return the classifier's training texts by free-text skill in `whole`, with all `parsed` skills under `PARSED`.

    Empty if there are fewer than two classes, or, with a warning, if a skill that takes any text is undescribed.
    """
    if len(whole) + bool(parsed) < 2:
        return {}
    examples = {card.skill: _list_texts(card) for card in whole if card.is_described}
    if missing := [card.skill for card in whole if not card.is_described and is_open_ended(card)]:
        logger.warning(
            "requesters will be asked to choose a skill, because %s has no description or example requests",
            ", ".join(missing),
        )
        return {}
    if parsed:
        examples[PARSED] = list(dict.fromkeys(text for card in parsed for text in _list_texts(card)))
    return examples if len(examples) > 1 else {}


def _list_texts(card: SkillCard) -> list[str]:
    """Return a card's summary, example requests, and phrases with a sample argument filled in."""
    value = "dbca" if card.takes == "word" else "27"
    return [card.summary, *card.examples, *(phrase.replace("{}", value) for phrase in card.phrases)]


def _has_prefix(text: str, skill: str) -> bool:
    """Return whether the text starts with "SKILL:", ignoring case. Spaces may replace the name's underscores."""
    name = re.escape(skill).replace("_", "[_ ]")
    return re.match(rf"\s*{name}\s*:", text, re.IGNORECASE) is not None


def _is_command(text: str, clauses: Sequence[Clause]) -> bool:
    """Return whether the text holds only skill names and their arguments, so that parsing it loses nothing."""
    names = {word for clause in clauses for word in clause.card.skill.split("_")}
    values = {value.lower() for clause in clauses for value in clause.values if isinstance(value, str)}
    words = set(re.findall(r"\w+", text.lower()))
    return bool(words & names) and words <= names | values | _CONNECTIVES
