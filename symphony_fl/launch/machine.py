"""The machine, commit and command of a run, which are needed to reproduce it."""

from __future__ import annotations

import getpass
import os
import platform
import shlex
import subprocess
import sys
from datetime import UTC, datetime
from importlib.metadata import version
from itertools import pairwise
from pathlib import Path

import psutil

from symphony_fl.environment import hide_password

PACKAGES = ("flwr", "ray", "torch", "transformers", "peft", "trl", "numpy", "mlflow")


def machine(checkout: Path) -> dict[str, str]:
    """Describe this machine for display: date, commit, versions, CPU and memory."""
    memory = psutil.virtual_memory().total / 2**30
    return {
        "date": datetime.now(UTC).strftime("%Y-%m-%d %H:%M UTC"),
        "commit": commit(checkout),
        "Python": platform.python_version(),
        **{package: version(package) for package in PACKAGES},
        "system": f"{platform.system()} {platform.release()}",
        "processor": processor(),
        "memory": f"{memory:.1f} GiB",
    }


def origin(checkout: Path) -> dict[str, str]:
    """Return a run's provenance: `command`, `user`, `commit` and `machine`.

    The run's own process cannot determine these, because Flower runs a copy of the checkout under its own
    command.
    """
    program, *words = sys.argv or ["python"]
    words = [  # an invitation is a secret
        "INVITATION" if previous == "--join" else "--join=INVITATION" if word.startswith("--join=") else word
        for previous, word in pairwise([program, *words])
    ]
    return {
        "command": shlex.join([Path(program).name or "python", *map(hide_password, words)]),
        "user": _get_user(),
        "commit": commit(checkout),
        "machine": processor(),
    }


def _get_user() -> str:
    """Return the login name, or the numeric user id if it has no name."""
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a container may run under a number without a name
        return str(os.getuid())


def commit(checkout: Path) -> str:
    """Return a checkout's short commit hash, marked if tracked files differ; "unknown (...)" outside a checkout."""
    try:
        head = _git(checkout, "rev-parse", "--show-toplevel", "HEAD")
        # An installed package may lie in a virtual environment inside a checkout of something else.
        if head.returncode or not Path(head.stdout.splitlines()[0]).samefile(checkout):
            return "unknown (no git checkout)"
        changed = _git(checkout, "status", "--porcelain", "-uno").stdout.strip()
    except FileNotFoundError:
        return "unknown (no git)"
    return head.stdout.splitlines()[1][:12] + (" with changes" if changed else "")


def _git(checkout: Path, *words: str) -> subprocess.CompletedProcess[str]:
    """Run git with the arguments `words` in `checkout`, capturing its output. A nonzero exit status does not raise."""
    return subprocess.run(["git", "-C", str(checkout), *words], capture_output=True, text=True, check=False)


def processor() -> str:
    """Return the CPU's name, if the system reports it, and its number of cores."""
    name = platform.processor() or platform.machine()
    file = Path("/proc/cpuinfo")
    if file.is_file():
        for line in file.read_text(errors="replace").splitlines():
            if line.startswith("model name"):
                name = line.partition(":")[2].strip()
                break
    return f"{name}, {os.cpu_count()} cores"
