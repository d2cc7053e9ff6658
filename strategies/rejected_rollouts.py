"""Stops a centralized run whose trainer rejects most rollouts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from logging import WARNING
from statistics import fmean

from flwr.common import log

from symphony_fl.build.centralized import TRAINER
from symphony_fl.metrics.history import History

WINDOW = 10  # steps
MAX_SHARE = 0.5
_ADVICE = {
    "wrong_logprobs": "if the workers are honest, raise strategy.tolerance or set model.dtype=float32",
    "not_sampled": "if the workers are honest, raise strategy.chance_tolerance or set model.dtype=float32",
    "too_stale": "raise strategy.slack or strategy.bandwidth",
}


class RolloutsRejectedError(RuntimeError):
    """The trainer rejected most rollouts; the message names the most frequent reason."""


class RejectionMonitor:
    """Warns at the first step that loses most rollouts, and fails if `WINDOW` steps or the whole run do.

    A resumed run starts a new window, so that it can continue once faulty workers are replaced.
    """

    def __init__(self, history: History, rounds: int, finished: int) -> None:
        self._history = history
        self._rounds = rounds
        self._finished = finished
        self._warned = False

    def check(self, step: int) -> None:
        """Warn once if the trainer rejected most of a step's rollouts.

        Raises RolloutsRejectedError if it did so over the last `WINDOW` steps or, at the last step, the whole run.
        """
        if not self._warned and (problem := self._describe(step, step)):
            self._warned = True
            log(WARNING, "symphony: warning: %s", problem)
        if step == self._rounds or step - self._finished >= WINDOW:
            if problem := self._describe(1 if step == self._rounds else step - WINDOW + 1, step):
                raise RolloutsRejectedError(problem)

    def _describe(self, first: int, last: int) -> str:
        """Describe the rejected rollouts of steps `first` to `last`, with advice; "" unless they exceed `MAX_SHARE`."""
        steps = [self._history.metrics("train", step, TRAINER) for step in range(first, last + 1)]
        # Surplus messages are rejected too, but cost no rollouts: one worker must not end a run by sending many.
        share = fmean(min(m.get("rollouts/refused", 0.0), m.get("rollouts/missing", 0.0)) for m in steps)
        if share <= MAX_SHARE:
            return ""
        reason = _find_main_reason(steps)
        span = f"step {last}" if first == last else f"steps {first} to {last}"
        advice = _ADVICE.get(reason, "see the trainer's log")
        return f"the trainer rejected {share:.0%} of the rollouts in {span}, mostly as {reason}; {advice}"


def _find_main_reason(steps: Sequence[Mapping[str, float]]) -> str:
    """Return the most frequent rejection reason in the steps' metrics, or "unknown"."""
    counts: Counter[str] = Counter()
    for metrics in steps:
        counts.update({name: int(count) for name, count in metrics.items() if name.startswith("refused/")})
    return max(counts, key=counts.__getitem__, default="unknown").removeprefix("refused/")
