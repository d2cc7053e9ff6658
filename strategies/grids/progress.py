"""A grid that reports how many of a round's replies have arrived, for the progress display.

Strategies with a round barrier send a round's messages in one call and get the replies once all have arrived. This
grid counts the replies as they arrive. Messages sent one at a time belong to agents without a round barrier: for
those, only whole rounds are reported (`recorder.py`). In a simulation, it also counts an evaluation's answers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from logging import INFO, getLogger
from pathlib import Path
from time import monotonic

from flwr.app import Message
from flwr.common import log
from flwr.serverapp import Grid

from clients.protocol.messages import CONFIG, ROUND
from strategies.grids.wrapper import GridWrapper
from symphony_fl.launch.progress import ANSWERS, STEP, Step
from symphony_fl.launch.progress import ROUND as KINDS
from symphony_fl.storage.answer_counts import read_answer_counts

COUNT_SECONDS = 5.0  # between two readings of the answers' counts


def tell(step: Step) -> None:
    """Log a progress event, which the process that launched the run parses (`symphony_fl/launch/progress.py`)."""
    log(INFO, "%s", step.line())


def hide_steps() -> None:
    """Leave the progress events out of this process's log, where no launcher reads them."""
    getLogger("flwr").addFilter(lambda record: not record.getMessage().startswith(STEP))


class ProgressGrid(GridWrapper):
    """A grid that logs each round's reply count.

    Parameters
    ----------
    grid : the wrapped grid
    rounds : the run's total number of rounds
    folder : the directory of a simulation
    clock : returns monotonic seconds
    """

    pause_seconds = 0.1

    def __init__(
        self, grid: Grid, rounds: int, folder: Path | None = None, *, clock: Callable[[], float] = monotonic
    ) -> None:
        super().__init__(grid, clock=clock)
        self._rounds = rounds
        self._folder = folder
        self._counts: tuple[int, int] | None = None
        self._counts_due = clock() + COUNT_SECONDS
        self._waiting: set[str] = set()
        self._step: Step | None = None

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        """Push the messages, and start counting replies if there are several of one round and type."""
        messages = list(messages)
        message_ids = list(self._grid.push_messages(messages))
        kinds = {(message.metadata.message_type, _read_round(message)) for message in messages}
        if len(messages) > 1 and len(kinds) == 1:
            ((kind, round),) = kinds
            if kind in KINDS and round is not None:
                self._waiting = {name for name in message_ids if name}
                self._step = Step(kind, 0, len(self._waiting), round, self._rounds)
                tell(self._step)
        return message_ids

    def pull_messages(self, message_ids: Iterable[str]) -> Iterable[Message]:
        """Pull the available replies, and log the round's new reply count."""
        replies = list(self._grid.pull_messages(message_ids))
        answered = {reply.metadata.reply_to_message_id for reply in replies} & self._waiting
        if answered and self._step is not None:
            self._waiting -= answered
            step = self._step
            self._step = Step(step.stage, step.of - len(self._waiting), step.of, step.round, step.rounds)
            tell(self._step)
        self._report_answers()
        return replies

    def _report_answers(self) -> None:
        """Log the number of answers if it has changed."""
        if self._folder is None or self._clock() < self._counts_due:
            return
        self._counts_due = self._clock() + COUNT_SECONDS
        counts = read_answer_counts(self._folder)
        if counts is not None and counts != self._counts:
            self._counts = counts
            tell(Step(ANSWERS, *counts))


def _read_round(message: Message) -> int | None:
    """Return the round in a message's config, or None if it has none."""
    record = message.content.config_records.get(CONFIG)
    round = record.get(ROUND) if record is not None else None
    return round if isinstance(round, int) else None
