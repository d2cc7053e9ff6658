"""A private SuperLink for simulations on this machine, which serves no other program.

`flwr run` would otherwise start, or find, a lasting local SuperLink whose environment and working folder were
frozen when some earlier run started it, perhaps from another checkout. A private one has our environment, our
port and our working folder, and is gone when we are. Flower is used as a program here, never imported.

The SuperLink (`strategies/superlink/private.py`) takes commands only with a credential, and gives tasks only to its
executor, which has another one. Its port is on loopback, which every user of the machine can reach, and starting a run
there means running code. Both credentials are new each time and lie in a folder that only this user may enter.
"""

from __future__ import annotations

import json
import os
import secrets
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from symphony_fl.environment import APP_FOLDER, PYTHON, build_child_environment
from symphony_fl.launch.credential import credentials, hand_to_flower
from symphony_fl.launch.failure_causes import how_ended
from symphony_fl.launch.processes import bind_to_parent
from symphony_fl.launch.watchdog import LAUNCHER
from symphony_fl.storage.private import private_file
from symphony_fl.storage.temporary import temporary_folder

STARTUP_SECONDS = 60.0
STOP_SECONDS = 10.0
LOG = "superlink.log"
CONNECTION = "private"  # its name in Flower's configuration


class LaunchError(RuntimeError):
    """Flower could not be started, or a run failed. The message includes the log's path."""


@dataclass(frozen=True)
class SuperLink:
    """A running SuperLink.

    `environment` lets `flwr` find it. `connection` is its name in Flower's configuration if devices have
    joined it, and None for a private one, which simulates its agents. `check` raises LaunchError if a private
    one has exited.
    """

    environment: dict[str, str]
    connection: str | None = None
    check: Callable[[], None] = lambda: None


@contextmanager
def private_superlink(folder: Path = APP_FOLDER) -> Iterator[SuperLink]:
    """Run a simulation SuperLink on a free loopback port. It stops with the block, and dies with this process.

    `folder` is the working folder of simulations, from which simulated apps may import.
    """
    with temporary_folder("symphony-") as temporary:
        home, address = temporary.path, f"127.0.0.1:{_find_free_port()}"
        credential, _ = credentials(home)
        private_file(home / "secret", secrets.token_bytes(32))
        hand_to_flower(credential, home, address)
        _configure(home, address)
        environment = _build_environment(home)
        command = [*PYTHON, "-m", "strategies.superlink.private", "--operator", str(credential)]
        command += ["--secret", str(home / "secret"), "--port", address.rpartition(":")[2]]
        process = _start([*command, "--folder", str(folder)], environment, home / LOG)
        try:
            temporary.end_with_us(process)  # Ray leaves agents behind
            _wait_until_healthy(process, home / LOG, address)
            yield SuperLink(environment, check=partial(_check_running, process, home / LOG))
        finally:
            stop(process)


def _configure(home: Path, address: str) -> None:
    """Point `flwr` at this SuperLink's address. If it were down, `:local:` would start one without credentials.

    TOML's basic strings are JSON's.
    """
    (home / "config.toml").write_text(
        f"[superlink]\ndefault = {json.dumps(CONNECTION)}\n\n[superlink.{CONNECTION}]\n"
        f"address = {json.dumps(address)}\ninsecure = true\n"
    )


def _build_environment(home: Path) -> dict[str, str]:
    """Return the environment of the SuperLink and its runs: files in the given folder, one thread, no `RAY_ADDRESS`."""
    # Build the SuperLink's environment. Runs use their own Ray, regardless of the user's `RAY_ADDRESS`.
    inherited = {name: value for name, value in build_child_environment().items() if name != "RAY_ADDRESS"}
    return {
        **inherited,
        "FLWR_HOME": str(home),
        "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
        "FLWR_DISABLE_UPDATE_CHECK": "1",
        "FLWR_TELEMETRY_ENABLED": "0",
        "RAY_DEDUP_LOGS": "0",
        # Ray would hide the accelerators from workers that do not reserve one.
        "RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO": "0",
        "TMPDIR": str(home),  # files left by killed processes are removed with it
        # Ray's other protections are set where it starts: clients/flower_patches/ray_security.py.
        "RAY_TMPDIR": str(home),
        # One thread per agent: two under contention were several times slower than one.
        "OMP_NUM_THREADS": "1",
        "TOKENIZERS_PARALLELISM": "false",
        "PYTHONUNBUFFERED": "1",
        LAUNCHER: str(os.getpid()),
    }


def _start(command: list[str], environment: dict[str, str], log: Path) -> subprocess.Popen[bytes]:
    """Start a command in its own session, with its output in `log`. It is killed when this process dies."""
    with log.open("wb") as output:
        return subprocess.Popen(
            **bind_to_parent(command, signal.SIGKILL),
            env=environment,
            cwd=APP_FOLDER,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )


def _find_free_port() -> int:
    """Return a loopback TCP port that is free now. It is not reserved."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _wait_until_healthy(process: subprocess.Popen[bytes], log: Path, address: str) -> None:
    """Wait for the SuperLink's `/health`. Raises LaunchError if it exits or takes more than `STARTUP_SECONDS`."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + STARTUP_SECONDS
    while time.monotonic() < deadline:
        _check_running(process, log)
        try:
            with direct.open(f"http://{address}/health", timeout=1):
                return
        except urllib.error.URLError, OSError:
            time.sleep(0.2)
    raise LaunchError(f"Flower's SuperLink did not respond within {STARTUP_SECONDS:g} s")


def _check_running(process: subprocess.Popen[bytes], log: Path) -> None:
    """Raise LaunchError if the SuperLink has exited, with its last log lines unless it was killed."""
    code = process.poll()
    if code is None:
        return
    lines = log.read_text(errors="replace").strip().splitlines() if code >= 0 else []
    is_ours = len(lines) > 0 and lines[-1].startswith("Error: ")  # our programs report errors in one line
    reason = lines[-1].removeprefix("Error: ") if is_ours else " ".join(lines[-3:])
    raise LaunchError(f"Flower's SuperLink {how_ended(code)}" + (f": {reason}" if reason else ""))


def stop(process: subprocess.Popen[Any]) -> None:
    """Terminate, then kill, the whole process group, so that no simulation outlives this process."""
    for signum in (signal.SIGTERM, signal.SIGKILL):
        try:
            os.killpg(process.pid, signum)
        except ProcessLookupError, PermissionError:  # the latter on macOS, for a group of zombies
            break
        try:
            process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            continue
    process.wait()
