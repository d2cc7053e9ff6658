"""The cause of a run's failure, extracted from its log.

Flower ends a simulation with "An error was encountered. Ending simulation.", raised from the real cause,
which is further up in the same chain of tracebacks.
"""

from __future__ import annotations

import re
import signal

TRACEBACK = "Traceback (most recent call last):"
CAUSED = "The above exception was the direct cause of the following exception:"
MEANWHILE = "During handling of the above exception, another exception occurred:"
RAY_LATE = "The current node timed out during startup"  # Ray, of a raylet on a busy machine
# Flower's prefix for an app's error in a simulation.
RAISED = "Exception ClientAppException occurred. Message: "
LONGEST = 2000  # characters
ENDED = "the task's process "  # prefix of the executor's message about a process that died
LEVEL = 12  # width of Flower's log level prefix; an actor's lines have a longer prefix
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_EXCEPTION = re.compile(r"^[A-Za-z_][\w.]*(?:: .*)?$")


def cause(log: str) -> str:
    """Return the root exception of the log's last traceback in one line, or else its last line with "Error"."""
    lines = _COLOUR.sub("", log).splitlines()
    chain = _find_last_chain(lines)
    if chain:
        return chain[0][:LONGEST]
    errors = [line.strip() for line in lines if "Error" in line]
    return errors[-1][:LONGEST] if errors else "no error in the log"


def said(reason: str) -> str:
    """Return the last line of an agent's error without Flower's prefix, since Ray reports a whole traceback."""
    lines = [line.strip() for line in reason.strip().removesuffix("'>").splitlines() if line.strip()]
    return reason if len(lines) < 2 else lines[-1].removeprefix(RAISED)


def how_ended(code: int) -> str:
    """Describe a process's exit status. A negative status is the signal that killed it."""
    if code >= 0:
        return f"exited with status {code}"
    hint = ", possibly because the system ran out of memory" if -code == signal.SIGKILL else ""
    return f"was killed by {signal.Signals(-code).name}{hint}"


def _find_last_chain(lines: list[str]) -> list[str]:
    """Return the exceptions of the last traceback and of its explicit causes, root cause first."""
    chain: list[str] = []
    linked = False
    at = 0
    while at < len(lines):
        text = lines[at].strip()
        at += 1
        if text == CAUSED:
            linked = True
        elif text == MEANWHILE:
            linked = False  # the new exception is the program's own diagnosis
        elif text.endswith(TRACEBACK) and lines[at - 1].find(TRACEBACK) <= LEVEL:
            at, exception = _read_exception(lines, at)
            if exception:
                chain = [*chain, exception] if linked else [exception]
            linked = False
    return chain


def _read_exception(lines: list[str], at: int) -> tuple[int, str]:
    """Skip the traceback frames from line `at`. Return the next line's index and the exception's line, or ""."""
    while at < len(lines) and (not lines[at].strip() or lines[at][0] in " \t"):
        at += 1
    if at < len(lines) and _EXCEPTION.match(lines[at].strip()):
        return at + 1, lines[at].strip()
    return at, ""
