"""Which reader understands requests."""

from __future__ import annotations

import atexit
import logging
import threading
import time
from collections.abc import Callable, Sequence
from typing import Literal, get_args

from symphony_fl.learning.skills import SKILLS as SKILLS_BY_NAME
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.skill_cards import SkillCard, Takes, cards_of
from symphony_fl.requests.whole_text import WholeTextInterpreter
from symphony_fl.society.matching import HashedNgrams
from symphony_fl.toy.requests.parsing.programs import SKILLS
from symphony_fl.toy.requests.phrases.decomposition import Decomposer
from symphony_fl.toy.requests.phrases.reading import Reader

READING_SIZE = 8192  # of vectors that only this process compares
PATIENCE = 20
"""Seconds after the start for which requests wait for the model."""

ReaderName = Literal["auto", "model", "phrases"]
READERS: tuple[ReaderName, ...] = get_args(ReaderName)

logger = logging.getLogger(__name__)


def interpreter_of(skills: Sequence[str], reader: ReaderName) -> Interpreter:
    """What understands requests for these skills; its name says which it is.

    Parameters
    ----------
    reader : `model` is a pretrained encoder with a small decoder, downloaded once; `phrases` needs no download and
        knows fewer wordings; `auto` is the model, see `Preferred`.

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
    skill = SKILLS_BY_NAME.get(card.skill)
    return isinstance(skill, PromptAnswer) or (alone and isinstance(skill, QuestionSkill))


def _build_parser(cards: Sequence[SkillCard], reader: ReaderName) -> Interpreter:
    phrases = Decomposer(Reader(cards, HashedNgrams(READING_SIZE)))
    if reader == "phrases" or (reader == "auto" and not any(card.meaning in SKILLS for card in cards)):
        return phrases
    from symphony_fl.toy.requests.parsing.interpreter import ParsingInterpreter  # loads torch
    from symphony_fl.toy.requests.parsing.parser import Parser
    from symphony_fl.toy.requests.parsing.pretrained import encoder_folder

    def load() -> Interpreter:
        return ParsingInterpreter(Parser(), phrases)

    return load() if reader == "model" else Preferred(encoder_folder, load, phrases)


class Preferred:
    """The model, which another thread loads, so that nothing else has to wait for a download.

    Phrases read requests where its encoder cannot be had, and while the first download takes longer than requests
    wait. The log says so. A question that phrases asked back may not be one that the model would ask: its answer can be
    refused then, and the request has to be made again.

    Parameters
    ----------
    download : what the model needs; raises NotDownloaded.
    load : the model. A process that ends meanwhile waits for it: torch aborts where its threads are cut off.
    phrases : that read instead.
    """

    def __init__(
        self, download: Callable[[], object], load: Callable[[], Interpreter], phrases: Interpreter
    ) -> None:
        self._at_work = phrases
        self._until = time.monotonic() + PATIENCE
        self._ended = threading.Event()
        self._loading = threading.Lock()
        atexit.register(self._loading.acquire)
        threading.Thread(target=self._prepare, args=(download, load), name="load reader", daemon=True).start()

    @property
    def name(self) -> str:
        """Of the one that is at work now."""
        return self._at_work.name

    def clauses(self, text: str) -> list[Clause]:
        """See `Interpreter`."""
        return self._reader().clauses(text)

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """See `Interpreter`."""
        return self._reader().values(takes, text)

    def _reader(self) -> Interpreter:
        self._ended.wait(max(0.0, self._until - time.monotonic()))
        return self._at_work

    def _prepare(self, download: Callable[[], object], load: Callable[[], Interpreter]) -> None:
        from symphony_fl.learning.model.modules.hub import NotDownloaded

        late = threading.Timer(
            PATIENCE, logger.warning, ["requests are read by phrases until the model is loaded"]
        )
        late.daemon = True
        late.start()
        try:
            download()
            with self._loading:
                self._at_work = load()
        except NotDownloaded as error:
            logger.warning("requests are read by phrases: %s", error)
        finally:
            late.cancel()
            self._ended.set()
            atexit.unregister(self._loading.acquire)
