"""The end of a synchronous run before its last round: on a validation plateau, on divergence, or at its time limit.

A stop is a `stop` event in the history. A resumed run honours a plateau, unless the operator has changed `rounds`. A
time limit applies to each start separately.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from logging import INFO

from flwr.common import log

from symphony_fl.config.options import Recipe
from symphony_fl.metrics.divergence import find_divergence
from symphony_fl.metrics.history import Event, History
from symphony_fl.metrics.validation import count_stale_validations, read_validation_curve


class RunStopped(Exception):
    """The strategy was about to train beyond the round at which the run stopped."""


def describe_divergence_fix(recipe: Recipe) -> str:
    """Return the settings to lower if the run diverges; empty unless `limits.divergence` stops it."""
    if recipe.limits.divergence != "stop":
        return ""
    eta = getattr(recipe.exchange.rule, "eta", 0) if recipe.gossips else 0
    fix = f"lower learner.learning_rate = {recipe.learner.learning_rate:g}"
    return f"{fix} or exchange.rule.eta = {eta:g}" if eta > 1 else fix


class EarlyStopping:
    """Decide after each round whether it was the last.

    With a `divergence_fix`, which names the settings to change, a diverging run stops too.

    Attributes
    ----------
    last_round : `rounds`, or the round at which the run stopped.
    """

    def __init__(
        self,
        history: History,
        rounds: int,
        patience: int = 0,
        minutes: float = 0.0,
        clock: Callable[[], float] = time.monotonic,
        divergence_fix: str = "",
    ) -> None:
        self._divergence_fix = divergence_fix
        self._history = history
        self._rounds = rounds
        self._patience = patience
        self._seconds = 60 * minutes
        self._clock = clock
        self._started = self._round_started = clock()
        self._evaluation_seconds = 0.0
        plateaus = [event for event in history.events("stop") if "plateau" in event.metrics]
        self._last_plateau = plateaus[-1].round if plateaus else 0
        trained = max(history.rounds("train"), default=0)
        is_final = plateaus and (plateaus[-1].metrics["rounds"], self._last_plateau) == (rounds, trained)
        self.last_round = self._last_plateau if is_final else rounds

    def begin_round(self, round: int) -> None:
        """Start a round's clock. Raises RunStopped if the run has ended."""
        if self.last_round < min(round, self._rounds):
            raise RunStopped
        self._round_started = self._clock()
        if round == 1:  # the last evaluation will take about as long as the first
            self._evaluation_seconds = self._round_started - self._started

    def finish_training(self, round: int) -> None:
        """Make `round` the last one if training has diverged or stalled, or another round would take too long."""
        if round >= self.last_round:
            return
        now = self._clock()
        next_end = 2 * now - self._round_started + self._evaluation_seconds - self._started
        if self._divergence_fix and (evidence := find_divergence(self._history)):
            self._stop(round, "divergence", f"training diverged: {evidence}; {self._divergence_fix}")
        elif self._patience and self._count_stale_validations() >= self._patience:
            self._stop(
                round, "plateau", f"{self._patience} validations brought no improvement (tasks.patience)"
            )
        elif self._seconds and next_end > self._seconds:
            self._stop(round, "time", f"another round would exceed limits.minutes = {self._seconds / 60:g}")

    def _count_stale_validations(self) -> int:
        """Count the latest validations without an improvement, ignoring those up to the last stop on a plateau."""
        curve = read_validation_curve(self._history)
        since_plateau = sum(round > self._last_plateau for round in curve)
        return min(count_stale_validations(list(curve.values())), since_plateau)

    def _stop(self, round: int, cause: str, reason: str) -> None:
        """Make `round` the last one, add a `stop` event with its `cause` to the history, and log `reason`."""
        self.last_round = round
        self._history.add(Event("stop", round, 0, {cause: 1.0, "rounds": float(self._rounds)}))
        log(INFO, "symphony: stopping after round %d of %d: %s", round, self._rounds, reason)
