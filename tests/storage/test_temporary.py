"""A temporary directory is removed when its process ends, even by `kill -9`."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import psutil

from symphony_fl.storage.temporary import temporary_folder

CODE = (
    "import subprocess, time; from symphony_fl.storage.temporary import temporary_folder\n"
    "with temporary_folder('x') as folder:\n"
    "    (folder.path / 'secret').write_text('s')\n"
    "    child = subprocess.Popen(['sleep', '60'], start_new_session=True); folder.end_with_us(child)\n"
    "    print(folder.path, child.pid, flush=True); time.sleep(60)"
)


def _lives(pid: int) -> bool:
    return psutil.pid_exists(pid) and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE


def test_exit_removes_the_directory_and_its_cleaner() -> None:
    before = set(psutil.Process().children())
    with temporary_folder("symphony-test-") as folder:
        (folder.path / "a" / "b").mkdir(parents=True)
        assert len(set(psutil.Process().children()) - before) == 1
    assert not folder.path.exists() and set(psutil.Process().children()) == before


def test_a_kill_removes_the_directory() -> None:
    with subprocess.Popen([sys.executable, "-c", CODE], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        name, child = process.stdout.readline().split()
        folder = Path(name)
        assert (folder / "secret").exists()
        process.kill()
    deadline = time.monotonic() + 30
    while folder.exists() or _lives(int(child)):
        assert time.monotonic() < deadline
        time.sleep(0.02)
