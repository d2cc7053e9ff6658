"""The display of a run's progress: a bar on a terminal, and plain lines elsewhere.

Both print the user-facing messages and show the run's status between them. Plain lines are never silent for
longer than `SILENCE`, so that a slow run can be distinguished from a stuck one.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Self

from symphony_fl.launch.progress import Step, Watch, figures_line

if TYPE_CHECKING:
    from rich.console import Console

SILENCE = 30.0  # seconds
DETAILS_SECONDS = 30.0  # between two lists of agents in a log
TICK = 0.1


class Display(Protocol):
    """A progress display, shown within its context."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *error: Any) -> None: ...

    def heading(self, text: str) -> None:
        """Print a heading for the following lines."""

    def line(self, text: str) -> None:
        """Print a line."""

    def step(self, step: Step) -> None:
        """Record the run's progress."""


def display() -> Display:
    """Return a live progress bar if standard output is a terminal, and otherwise a display of plain lines."""
    return Bar() if sys.stdout.isatty() else Lines()


class Lines:
    """A line for every stage, and one whenever nothing else has been printed for a while.

    Parameters
    ----------
    write
        Takes a line.
    clock
        Seconds, monotonic.
    """

    def __init__(
        self, write: Callable[[str], None] | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._write = write or _print
        self._clock = clock
        self._watch = Watch(clock())
        self._last = self._details_due = clock()
        self._lock = threading.Lock()
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._run_ticker, name="display", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._done.set()
        self._thread.join()

    def heading(self, text: str) -> None:
        with self._lock:
            self._put(text)

    def line(self, text: str) -> None:
        """Print a line, indented below the heading."""
        self.heading(f"  {text}")

    def step(self, step: Step) -> None:
        """Record the progress. Print each new stage outside the rounds, and agent details every `DETAILS_SECONDS`."""
        with self._lock:
            if self._watch.hear(step, self._clock()) and not step.round:
                self._put(f"  {self._watch.what()}")
            if step.details and self._clock() >= self._details_due:
                self._details_due = self._clock() + DETAILS_SECONDS
                for line in step.details:
                    self._put(f"    {line}")

    def tick(self) -> None:
        """Print the run's status if nothing has been printed for `SILENCE`."""
        with self._lock:
            now = self._clock()
            if now - self._last >= SILENCE:
                self._put(f"  {self._watch.status(now)}")

    def _put(self, text: str) -> None:
        """Write a line and restart the silence timer. The caller holds the lock."""
        self._last = self._clock()
        self._write(text)

    def _run_ticker(self) -> None:
        """Call `tick` every `TICK` seconds until the display's context ends."""
        while not self._done.wait(TICK):
            self.tick()


class Bar:
    """A status line that is redrawn at the bottom of the terminal, below the printed output."""

    def __init__(self, console: Console | None = None) -> None:
        from rich.console import Console
        from rich.live import Live

        self._watch = Watch(time.monotonic())
        self._console = console or Console(highlight=False)
        self._live = Live(
            console=self._console, get_renderable=self._render, refresh_per_second=4, transient=True
        )

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._live.stop()

    def heading(self, text: str) -> None:
        self._console.print(text, markup=False, soft_wrap=True)

    def line(self, text: str) -> None:
        """Print an indented line above the status line."""
        self.heading(f"  {text}")

    def step(self, step: Step) -> None:
        """Record the run's progress, which the status line shows at its next redraw."""
        self._watch.hear(step, time.monotonic())

    def _render(self) -> Any:
        """Build the live display: spinner, status, bar of rounds and metrics, above any lines about the agents."""
        from rich.console import Group
        from rich.progress_bar import ProgressBar
        from rich.spinner import Spinner
        from rich.table import Table
        from rich.text import Text

        now, watch = time.monotonic(), self._watch
        table = Table.grid(padding=(0, 1))
        cells: list[Any] = [
            Spinner("line"),
            Text(watch.status(now), no_wrap=not watch.network.problem, overflow="ellipsis"),
        ]
        if watch.rounds and not watch.network.problem:
            cells.append(ProgressBar(total=1.0, completed=watch.share(), width=20))
            cells.append(Text(f"{watch.round}/{watch.rounds}", no_wrap=True))
            cells.append(Text(figures_line(watch.figures), no_wrap=True, overflow="ellipsis"))
        table.add_row(*cells)
        return Group(table, *(Text(f"  {line}") for line in watch.network.details))


def _print(text: str) -> None:
    print(text, flush=True)
