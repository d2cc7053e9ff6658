"""Several `SequenceReader`s whose passes run as one.

A pass over a few tokens spends its time reading the weights, so a pass for many conversations costs little more.
Each conversation is ordinary code with a reader. It runs in a greenlet, which pauses when it needs the model.
Only one runs at a time, in a fixed order, so results are reproducible.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from contextvars import copy_context
from copy import deepcopy
from typing import cast

import torch
from greenlet import getcurrent, greenlet

from symphony_fl.learning.model.forward import BudgetedForward, KeptSequence
from symphony_fl.learning.model.llama_forward import Tail
from symphony_fl.learning.model.sequence_reader import SequenceReader, count_kept_tokens

MAX_READERS = 12  # more save little


def read_together(
    forward: BudgetedForward, jobs: Sequence[Callable[[SequenceReader], None]], tokens: int
) -> None:
    """Call each job with a reader, for a sequence of about this many tokens. Jobs start in their order."""
    count = min(MAX_READERS, len(jobs), count_kept_tokens(forward) // tokens)
    pending = iter(jobs)

    def work(reader: SequenceReader) -> None:
        for job in pending:
            job(reader)

    if count < 2 or not forward.joins_tails:
        work(SequenceReader(forward))
        return
    readers: list[_Member] = []
    readers += [_Member(forward, readers) for _ in range(count)]
    try:
        _serve_readers(forward, readers, work)
    finally:
        readers.clear()  # their cycle would keep the copied caches until the next garbage collection


def _serve_readers(
    forward: BudgetedForward, readers: Sequence[_Member], work: Callable[[SequenceReader], None]
) -> None:
    """Run `work` with each reader, and compute what they wait for until all have returned."""
    waiting: dict[greenlet, Tail | torch.Tensor] = {}

    def resume(worker: greenlet, value: object) -> None:
        waiting[worker] = worker.switch(value)
        if worker.dead:
            del waiting[worker]

    for reader in readers:
        worker = greenlet(work)
        worker.gr_context = copy_context()
        resume(worker, reader)
    while waiting:
        # Logits come first, so that the next pass through the layers has all readers.
        if states := {worker: one for worker, one in waiting.items() if isinstance(one, torch.Tensor)}:
            logits = forward.project(torch.cat(list(states.values())))
            results = zip(states, logits.split_with_sizes(list(map(len, states.values()))), strict=True)
        else:
            tails = cast(list[Tail], list(waiting.values()))
            results = zip(list(waiting), forward.read_tails(tails), strict=True)
        for worker, result in results:
            resume(worker, result)


class _Member(SequenceReader):
    """A reader that leaves its passes to `read_together`."""

    def __init__(self, forward: BudgetedForward, group: Sequence[_Member]) -> None:
        super().__init__(forward)
        self._group = group
        self._key: Hashable = object()
        self._scheduler = getcurrent()

    def select(self, key: Hashable) -> None:
        """Continue the last sequence with this key, or a copy if another reader has it."""
        if key == self._key:
            return
        self._key = key
        super().select(key)
        if any(other._kept is self._kept for other in self._group if other is not self):  # noqa: SLF001
            self._kept = KeptSequence(list(self._kept.ids), deepcopy(self._kept.cache))

    def _read_tail(self, tail: Tail) -> torch.Tensor:
        if not tail.start:  # the other readers copy a new prompt instead of reading it too
            return super()._read_tail(tail)
        return cast(torch.Tensor, self._scheduler.switch(tail))

    def _compute_logits(self, states: torch.Tensor) -> torch.Tensor:
        return cast(torch.Tensor, self._scheduler.switch(states))
