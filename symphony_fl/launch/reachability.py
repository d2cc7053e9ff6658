"""Reachability of a network run's server, read from the run directory because Flower's log stops with the SuperLink."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median_high

from symphony_fl.launch.autonomous_state import STOP_FILE, AutonomousState, read_autonomous_state
from symphony_fl.launch.progress import NETWORK, Step, Steps, duration, format_age
from symphony_fl.storage.folders import is_locked, quote_path

CONTACT_FILE = "superlink.contact"  # touched whenever the SuperLink answers the ServerApp
PROBE_SECONDS = 3.0
STALE_SECONDS = 15.0
MAX_LISTED = 8


@contextmanager
def record_contact(folder: Path, probe: Callable[[], object]) -> Iterator[None]:
    """Call `probe` every `PROBE_SECONDS` during the block, and touch the run's contact file whenever it returns.

    `probe` must block or raise while the SuperLink is down.
    """
    path = folder / CONTACT_FILE

    def touch() -> None:
        """Call `probe`, and touch the contact file if it returns. Every exception is suppressed."""
        with suppress(BaseException):  # the run's own calls get the same error, or Flower's stop signal
            probe()
            path.touch(0o600)

    path.touch(0o600)
    with _repeat(touch):
        yield


def is_served(folder: Path) -> bool:
    """Return whether a process holds the run's lock. Writes nothing."""
    return is_locked(folder / "run.lock")


def find_server_problem(folder: Path, now: float) -> str:
    """Return why an unfinished run's server cannot reach its agents, or an empty string."""
    if (folder / "result.json").exists():
        return ""
    contact = _read_contact(folder)
    if not is_served(folder):
        return f"not running; continue with: symphony resume {quote_path(folder)}" + (
            " --network DIR" if contact else ""
        )
    if contact and now - contact > STALE_SECONDS:
        return f"unreachable; the SuperLink last answered {format_age(now - contact)}"
    return ""


@contextmanager
def watch_network(folder: Path, rounds: int, steps: Steps) -> Iterator[None]:
    """Report the state of the server and the devices periodically, once a new ServerApp has started."""
    previous = _read_contact(folder)

    def report() -> None:
        """Send the network's state to `steps`, unless the contact file is unchanged since the watch began."""
        if _read_contact(folder) != previous:
            steps(describe_network(folder, rounds, time.time()))

    with _repeat(report):
        yield


def describe_network(folder: Path, rounds: int, now: float) -> Step:
    """Return the server's problem, if any, and the progress of an autonomous run's agents."""
    problem, state = find_server_problem(folder, now), read_autonomous_state(folder)
    if state is None:
        return Step(NETWORK, problem=problem)
    details = _list_agents(state, now)
    if (folder / STOP_FILE).exists():
        details.insert(0, "stop requested")
    elif state.deadline is not None:
        details.insert(0, f"time limit in {duration(max(0.0, state.deadline - now))}")
    newest = max(agent.contact for agent in state.agents.values())
    round = median_high(agent.round for agent in state.agents.values() if newest - agent.contact < 60)
    return Step(NETWORK, round=round, rounds=rounds, problem=problem, details=tuple(details))


def _list_agents(state: AutonomousState, now: float) -> list[str]:
    """Return a status line for each agent, limited to the `MAX_LISTED` that have been silent longest."""
    listed = sorted(state.agents, key=lambda agent_id: state.agents[agent_id].contact)[:MAX_LISTED]
    lines = []
    for agent_id in sorted(listed):
        agent = state.agents[agent_id]
        seen = format_age(now - agent.contact if agent.contact else None)
        lines.append(
            f"agent {agent_id}: {agent.describe()}, round {agent.round}, backlog {agent.backlog}, seen {seen}"
        )
    if others := len(state.agents) - len(listed):
        lines.append(f"{others} more in `symphony status`")
    return lines


def _read_contact(folder: Path) -> float:
    """Return the Unix time at which the SuperLink last answered the ServerApp, or 0 if it never has."""
    try:
        return (folder / CONTACT_FILE).stat().st_mtime
    except FileNotFoundError:
        return 0.0


@contextmanager
def _repeat(action: Callable[[], None]) -> Iterator[None]:
    """Call `action` every `PROBE_SECONDS` on a background thread during the block."""
    done = threading.Event()

    def work() -> None:
        while not done.wait(PROBE_SECONDS):
            action()

    thread = threading.Thread(target=work, name="reachability", daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join(1.0)  # a probe may be blocked
