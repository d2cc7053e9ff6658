"""Calls of untrusted pure functions, in a confined process of their own.

There are two layers of defence, each meant to suffice alone:

- the language: a syntax check in this process (python_syntax.py), restricted builtins and modules in the other;
- the process: a fresh interpreter that confines itself irreversibly before the first program runs
  (python_sandbox.py lists the guarantees per system, and their limits). Its whole group is killed when a call
  times out. Its output is bounded and parsed as literals, never unpickled.

Several calls share one process, because starting one costs more than most calls. The calls of a batch are
therefore not protected from one that escapes the language restrictions. If a call hangs or kills the process,
the remaining ones continue in a fresh process.
"""

from __future__ import annotations

import ast
import json
import os
import selectors
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from symphony_fl.learning.executors.allowance import Allowance
from symphony_fl.learning.executors.process import START_SECONDS, SandboxError, end, read_layers, start
from symphony_fl.learning.executors.python_syntax import (
    PythonError,
    is_plain,
    parse_program,
    same_value,
)

_MAIN = "from symphony_fl.learning.executors.python_worker import main; main()"
_LINE_OVERHEAD = 100  # characters per line in addition to the value


@dataclass(frozen=True)
class PythonLimits:
    """Resource limits of Python calls.

    ``seconds`` is wall-clock time per call, and ``batch_seconds`` per batch, excluding process startup.
    ``memory_bytes`` applies to the process. The character limits apply to each program and result.
    """

    seconds: float = 2.0
    batch_seconds: float = 4.0
    memory_bytes: int = 256 * 2**20
    program_chars: int = 2000
    result_chars: int = 2000


@dataclass(frozen=True)
class Call:
    """``f(*arguments)`` of a program that defines ``f``; arguments are plain values (``python_syntax.is_plain``)."""

    program: str
    arguments: tuple[object, ...]


@dataclass(frozen=True)
class Outcome:
    """The result of a call: ``value`` if ``error`` is empty.

    Errors before execution: too_long, unparsable, forbidden. During execution: time, memory, recursion, died,
    result too long, "result of type T", "exception E". With ``all_or_none``: not_run. From ``run_twice``:
    non_deterministic.
    """

    value: object = None
    error: str = ""


LIMITS = PythonLimits()


def run_calls(
    calls: Sequence[Call],
    limits: PythonLimits = LIMITS,
    hash_seed: int = 0,
    allowance: Allowance | None = None,
    all_or_none: bool = False,
) -> list[Outcome]:
    """Run the calls in a sandbox and return one outcome per call, in order.

    Parameters
    ----------
    hash_seed : determines the iteration order of sets of strings.
    allowance : a time budget in addition to ``limits``. Once it is exhausted, calls fail with ``time``.
    all_or_none : stop at the first error and mark the remaining calls ``not_run``.

    Raises
    ------
    SandboxError
        The process could not be started or confined.
    ValueError
        An argument is not a plain value.
    """
    batch = Allowance(limits.batch_seconds, allowance)
    outcomes: list[Outcome | None] = [_check_call(call, limits) for call in calls]
    if all_or_none and any(outcomes):
        return [outcome or Outcome(None, "not_run") for outcome in outcomes]
    waiting = [index for index, outcome in enumerate(outcomes) if outcome is None]
    while waiting and batch.left > 0:
        _, results = _run_worker([calls[index] for index in waiting], limits, hash_seed, batch, all_or_none)
        for index, outcome in zip(waiting, results, strict=False):
            outcomes[index] = outcome
        waiting = waiting[len(results) :]
        if all_or_none and results[-1].error:
            return [outcome or Outcome(None, "not_run") for outcome in outcomes]
    return [outcome or Outcome(None, "time") for outcome in outcomes]


def run_twice(
    calls: Sequence[Call],
    limits: PythonLimits = LIMITS,
    allowance: Allowance | None = None,
    all_or_none: bool = False,
) -> list[Outcome]:
    """Run the calls with two different hash seeds, and mark differing results ``non_deterministic``.

    With ``all_or_none``, a batch with a failed call is not run again.
    """
    first = run_calls(calls, limits, 0, allowance, all_or_none)
    if all_or_none and any(outcome.error for outcome in first):
        return first
    second = run_calls(calls, limits, 1, allowance, all_or_none)
    return [
        one
        if one.error == other.error and same_value(one.value, other.value)
        else Outcome(None, "non_deterministic")
        for one, other in zip(first, second, strict=True)
    ]


def sandbox_layers() -> tuple[str, ...]:
    """Start a worker and return the names of the confinement layers active on this machine, such as `seccomp`.

    Raises
    ------
    SandboxError
        See ``run_calls``.
    """
    layers, _ = _run_worker([], LIMITS, 0, Allowance(LIMITS.batch_seconds), False)
    return layers


def _check_call(call: Call, limits: PythonLimits) -> Outcome | None:
    """Return the failed outcome of a program that the syntax check rejects, or None if the call may run.

    Raises ValueError if an argument is not a plain value.
    """
    if not is_plain(call.arguments):
        raise ValueError(
            f"arguments {call.arguments!r:.80}: the allowed types are None, bool, int, float, str, list, "
            "tuple, dict"
        )
    try:
        parse_program(call.program, limits.program_chars)
    except PythonError as error:
        return Outcome(None, error.reason)
    return None


def _run_worker(
    calls: Sequence[Call], limits: PythonLimits, hash_seed: int, allowance: Allowance, all_or_none: bool
) -> tuple[tuple[str, ...], list[Outcome]]:
    """Start a worker, send it the calls, read its results, and kill it.

    Returns the worker's layers and the outcomes of a non-empty prefix of the calls, if there are any. The
    prefix ends with the call that hung or killed the process, or with the first failure under
    ``all_or_none``.
    """
    request = {
        "calls": [{"program": call.program, "arguments": repr(call.arguments)} for call in calls],
        "cpu_seconds": int(limits.seconds * len(calls)) + 2,
        "memory_bytes": limits.memory_bytes,
        "result_chars": limits.result_chars,
    }
    process = start(_MAIN, hash_seed)
    timed_out = False
    outcomes: list[Outcome] = []
    try:
        assert process.stdin is not None
        with process.stdin as stdin:
            stdin.write(json.dumps(request).encode())
        lines = _read_lines(process, limits, allowance)
        layers = read_layers(next(lines, b""))
        while len(outcomes) < len(calls) and not (all_or_none and outcomes and outcomes[-1].error):
            line = next(lines, None)
            if line is None:
                break
            outcomes.append(_read_outcome(line, limits))
    except BrokenPipeError:
        raise SandboxError("the sandbox process exited before it read its input") from None
    except TimeoutError:
        timed_out = True
    finally:
        end(process)
    if len(outcomes) < len(calls) and not (all_or_none and outcomes and outcomes[-1].error):
        out_of_time = timed_out or process.returncode == -signal.SIGXCPU
        outcomes.append(Outcome(None, "time" if out_of_time else "died"))
    return layers, outcomes


def _read_lines(
    process: subprocess.Popen[bytes], limits: PythonLimits, allowance: Allowance
) -> Iterator[bytes]:
    """Yield the worker's output lines, each with a deadline and a length limit. Charge all but the first.

    Raises
    ------
    SandboxError
        The first line timed out.
    TimeoutError
        A later line timed out.
    """
    assert process.stdout is not None
    max_length = 12 * limits.result_chars + _LINE_OVERHEAD  # JSON writes an emoji in 12 characters
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        buffer = b""
        began = time.monotonic()
        seconds = START_SECONDS
        started = False
        while len(buffer) <= max_length:
            ready = selector.select(max(0.0, began + seconds - time.monotonic()))
            chunk = os.read(process.stdout.fileno(), 65536) if ready else b""
            *complete_lines, buffer = (buffer + chunk).split(b"\n")
            if started and (complete_lines or not chunk):
                allowance.spend(time.monotonic() - began)
            if not ready and not started:
                raise SandboxError(f"the sandbox process did not start within {START_SECONDS:g} s")
            if not ready:
                raise TimeoutError
            if not chunk:
                return
            for line in complete_lines:
                yield line
                started = True
                began = time.monotonic()
                seconds = min(limits.seconds, allowance.left)


def _read_outcome(line: bytes, limits: PythonLimits) -> Outcome:
    """Parse one result line, which is untrusted because the worker may be compromised. A malformed one is `died`."""
    try:
        message = json.loads(line)
        error = message.get("error", "")
        text = message.get("value", "")
        if error or len(text) > limits.result_chars:
            return Outcome(None, str(error)[:80] or "result too long")
        value = ast.literal_eval(text)
    except ValueError, TypeError, AttributeError, SyntaxError, RecursionError, MemoryError:
        return Outcome(None, "died")
    return Outcome(value) if is_plain(value) else Outcome(None, "died")
