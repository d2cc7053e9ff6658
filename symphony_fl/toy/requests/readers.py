"""The toy's request parser: a trained model, with phrase matching as the fallback."""

from __future__ import annotations

import atexit
import logging
import threading
import time
from collections.abc import Callable, Sequence

from symphony_fl.requests.interpretation import Clause, Interpreter
from symphony_fl.requests.readers import ReaderName, RequestParser
from symphony_fl.requests.skill_cards import SkillCard, Takes
from symphony_fl.society.matching import HashedNgrams
from symphony_fl.toy.requests.cards import CARDS
from symphony_fl.toy.requests.parsing.programs import SKILLS
from symphony_fl.toy.requests.phrases.decomposition import Decomposer
from symphony_fl.toy.requests.phrases.reading import Reader

READING_SIZE = 8192  # of vectors that only this process compares
PATIENCE = 20
"""Seconds after the start for which requests wait for the model."""

logger = logging.getLogger(__name__)


def _build_parser(cards: Sequence[SkillCard], reader: ReaderName) -> Interpreter:
    phrases = Decomposer(Reader(cards, HashedNgrams(READING_SIZE)))
    if reader == "phrases" or (reader == "auto" and not any(card.meaning in SKILLS for card in cards)):
        return phrases
    from symphony_fl.learning.model.minilm import encoder_folder
    from symphony_fl.toy.requests.parsing.interpreter import ParsingInterpreter  # loads torch
    from symphony_fl.toy.requests.parsing.parser import Parser

    def load() -> Interpreter:
        return ParsingInterpreter(Parser(), phrases)

    return load() if reader == "model" else Preferred(encoder_folder, load, phrases)


PARSER = RequestParser("toy", CARDS, _build_parser)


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
            PATIENCE, logger.warning, ["using the phrase-based request parser until the model is loaded"]
        )
        late.daemon = True
        late.start()
        try:
            download()
            with self._loading:
                self._at_work = load()
        except NotDownloaded as error:
            logger.warning("falling back to the phrase-based request parser: %s", error)
        finally:
            late.cancel()
            self._ended.set()
            atexit.unregister(self._loading.acquire)
