"""A process supervisor that starts programs and restarts them when they die or hang.

Programs that belong together form a unit: when one of them ends, the others are stopped and the whole unit restarts.
The pause before a restart doubles with every failure and is reset after a minute of good health. A program may define a
health check; if it fails several checks in a row it is killed, and so restarted.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType

from symphony_fl.launch.processes import bind_to_parent

GROUP_GONE = (ProcessLookupError, PermissionError)  # macOS raises the latter for a group of zombies
TICK = 0.2  # seconds between polls of the programs
STOP_SECONDS = 10.0  # after SIGTERM, before SIGKILL
FIRST_PAUSE, LONGEST_PAUSE = 1.0, 15.0  # seconds before a restart
GOOD_HEALTH = 60.0  # seconds after which past failures are forgotten
COLOURS = re.compile(r"\x1b\[[0-9;]*m")  # Flower's logs are coloured
MAX_LOG = 8 << 20  # bytes; a longer log is rotated


@dataclass
class Program:
    """A program of a unit.

    Attributes
    ----------
    name : also the name of its log file.
    command : the program and its arguments.
    explain : derives the cause of an exit from the end of the log; returns "" if unknown.
    healthy : a periodic health check; None if running is sufficient.
    """

    name: str
    command: Sequence[str]
    explain: Callable[[str], str] = lambda tail: ""
    healthy: Callable[[], bool] | None = None


@dataclass
class Unit:
    """Programs that are started, stopped and restarted together.

    Attributes
    ----------
    name : shown in messages.
    programs : called for every start, because ports and secrets can change. It returns none while they must wait.
    patience : seconds between health checks; three failures in a row kill the program.
    grace : seconds after the start during which failed checks are ignored, until one succeeds.
    """

    name: str
    programs: Callable[[], Sequence[Program]]
    patience: float = 10.0
    grace: float = 120.0
    running: list[tuple[Program, subprocess.Popen[bytes]]] = field(default_factory=list)
    starts: int = 0
    failures: int = 0
    started: float = 0.0
    not_before: float = 0.0
    asked: float = 0.0
    silent: int = 0
    seen: bool = False


class Supervisor:
    """Keeps units running until it receives a stop signal.

    Parameters
    ----------
    environment : the environment variables of all programs.
    folder : their working directory.
    logs : the directory of their log files.
    say : receives status messages for the user.
    """

    def __init__(
        self, environment: Mapping[str, str], folder: Path, logs: Path, say: Callable[[str], None]
    ) -> None:
        self.environment = dict(environment)
        self.folder = folder
        self.logs = logs
        self.say = say
        self._stopped_by = 0

    def run(self, units: Sequence[Unit], tick: Callable[[], bool | None] = lambda: None) -> int:
        """Supervise until SIGTERM or Ctrl-C, then stop the units in reverse order. Call `tick` after every poll.

        Returns
        -------
        The signal's number, or 0 if `tick` returned True, which also ends the supervision.
        """
        previous_handlers = {
            signum: signal.signal(signum, self._request_stop) for signum in (signal.SIGTERM, signal.SIGINT)
        }
        try:
            while not self._stopped_by:
                for unit in units:
                    self._supervise(unit)
                if tick():
                    break
                time.sleep(TICK)
        finally:
            for unit in reversed(units):
                stop(process for _, process in unit.running)
            for signum, handler in previous_handlers.items():
                signal.signal(signum, handler)
        return self._stopped_by

    def _request_stop(self, signum: int, frame: FrameType | None) -> None:
        """Handle a signal by recording its number, which ends the loop of `run`."""
        self._stopped_by = signum

    def _supervise(self, unit: Unit) -> None:
        """Poll a unit once: start it if due, handle a program's exit, or periodically rotate logs and check health."""
        now = time.monotonic()
        if not unit.running:
            if now >= unit.not_before:
                self._start(unit, now)
            return
        ended = [(program, process) for program, process in unit.running if process.poll() is not None]
        if ended:
            self._handle_exit(unit, ended[0][0], ended[0][1], now)
            return
        if unit.failures and now - unit.started > GOOD_HEALTH:
            unit.failures = 0
        if now - unit.asked >= unit.patience:
            unit.asked = now
            for program, _ in unit.running:
                self._rotate_log(self._get_log_path(program))
            self._check_health(unit, now)

    def _start(self, unit: Unit, now: float) -> None:
        """Start a unit's programs. On an OSError, stop those that started, report it and schedule a retry."""
        try:
            self._launch(unit)
        except OSError as error:  # such as a full disk, which may clear later
            stop(process for _, process in unit.running)
            unit.running.clear()
            self.say(
                f"{unit.name} failed to start ({error}); retrying in {self._schedule_restart(unit, now):g} s"
            )
            return
        unit.starts += 1
        unit.started = now
        unit.silent = 0
        unit.seen = False

    def _schedule_restart(self, unit: Unit, now: float) -> float:
        """Schedule the unit's restart with exponential backoff, and return the delay in seconds."""
        pause: float = min(LONGEST_PAUSE, FIRST_PAUSE * 2.0 ** min(unit.failures, 16))
        unit.failures += 1
        unit.not_before = now + pause
        return pause

    def _launch(self, unit: Unit) -> None:
        """Spawn each of a unit's programs in its own session, logging to its file, and add it to `unit.running`."""
        for program in unit.programs():
            with self._get_log_path(program).open("ab") as output:
                process = subprocess.Popen(
                    # After SIGTERM, a SuperNode can reconnect immediately.
                    **bind_to_parent(program.command, signal.SIGTERM),
                    env=self.environment,
                    cwd=self.folder,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                )
            unit.running.append((program, process))

    def _get_log_path(self, program: Program) -> Path:
        return self.logs / f"{program.name}.log"

    def _rotate_log(self, log: Path) -> None:
        """Rotate a long log by copying and truncating it, since a program can run for months.

        The program appends, so it continues at the new end of the file.
        """
        if not log.exists() or log.stat().st_size <= MAX_LOG:
            return
        try:
            last = log.with_suffix(".log.1")
            last.unlink(missing_ok=True)  # free space first, in case the disk is nearly full
            shutil.copyfile(log, last)
        except OSError as error:
            self.say(f"cannot back up {log.name} before truncating it: {error.strerror}")
        os.truncate(log, 0)

    def _handle_exit(
        self, unit: Unit, program: Program, process: subprocess.Popen[bytes], now: float
    ) -> None:
        """Stop the rest of a unit after `program` has ended, schedule its restart, and report the cause."""
        stop(process for _, process in unit.running)
        unit.running.clear()
        pause = self._schedule_restart(unit, now)
        killed = process.returncode < 0  # the log cannot explain a kill by signal
        why = "" if killed else program.explain(tail(self.logs / f"{program.name}.log"))
        self.say(
            f"{program.name} exited ({_describe_exit(process)}){'; ' + why if why else ''}; restarting in {pause:g} s"
        )

    def _check_health(self, unit: Unit, now: float) -> None:
        """Run a unit's health checks, and kill a program at the third failure in a row.

        Failures do not count during the unit's grace period, until a check has passed.
        """
        for program, process in unit.running:
            if program.healthy is None:
                continue
            if program.healthy():
                unit.seen = True
                unit.silent = 0
            elif unit.seen or now - unit.started > unit.grace:
                unit.silent += 1
                if unit.silent >= 3:
                    self.say(f"{program.name} stopped responding and was killed")
                    with suppress(*GROUP_GONE):
                        os.killpg(process.pid, signal.SIGKILL)
                    process.wait()


def stop(processes: Iterable[subprocess.Popen[bytes]]) -> None:
    """Send SIGTERM to each process group, then SIGKILL after at most `STOP_SECONDS`."""
    alive = list(processes)
    for process in alive:
        with suppress(*GROUP_GONE):
            os.killpg(process.pid, signal.SIGTERM)
    deadline = time.monotonic() + STOP_SECONDS
    for process in alive:
        with suppress(subprocess.TimeoutExpired):
            process.wait(max(0.0, deadline - time.monotonic()))
        with suppress(*GROUP_GONE):  # also kills orphans left in the group
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def tail(log: Path, size: int = 4000) -> str:
    """Return the last `size` bytes of a log as text, without colour codes."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - size))
        return COLOURS.sub("", file.read().decode(errors="replace"))


def _describe_exit(process: subprocess.Popen[bytes]) -> str:
    """Return "signal N" or "status N" for a process that has ended."""
    code = process.returncode
    return f"signal {-code}" if code < 0 else f"status {code}"
