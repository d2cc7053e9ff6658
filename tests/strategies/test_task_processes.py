"""The executor runs a Flower task in a process that exposes no token and loads the run's own code."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from types import FrameType, SimpleNamespace

import pytest

from strategies.superlink.executor import Starter

ROOT = Path(__file__).resolve().parents[2]
pytestmark = pytest.mark.skipif(not sys.platform.startswith("linux"), reason="reads /proc")

# Stands for `flower-superexec` and for the program that it starts; both are entry points.
PROGRAM = """
import json, os, sys, time
from pathlib import Path
from types import SimpleNamespace
import strategies.superlink.executor as executor

def serve():
    spec = SimpleNamespace(task_type="flwr-serverapp", runtime_api_address="127.0.0.1:1", token="hidden",
                           insecure=False, root_certificates_path="ca.pem", parent_pid=1, suppress_output=True)
    starter = executor.Starter()
    assert starter.start(spec)
    while starter._running:
        starter.clean()
        time.sleep(0.01)

def app():
    print("unseen")
    seen = {"argv": sys.argv, "ours": [name for name in sys.modules if name.startswith("strategies")],
            "line": Path("/proc/self/cmdline").read_text(), "name": Path("/proc/self/comm").read_text().strip()}
    Path(sys.orig_argv[-1]).write_text(json.dumps(seen))

executor.run_patiently = lambda program: serve()
executor.entry_points = lambda group, name: [SimpleNamespace(load=lambda: {"flwr-serverapp": app}[name])]
sys.exit(executor.main())
"""


def test_a_task_runs_in_a_fork_that_shows_no_token(tmp_path: Path) -> None:
    program, found = tmp_path / "program.py", tmp_path / "seen"
    program.write_text(PROGRAM)
    surroundings = os.environ | {"PYTHONPATH": str(ROOT)}
    command = [sys.executable, str(program), str(found)]
    done = subprocess.run(command, env=surroundings, capture_output=True, text=True, timeout=60, check=False)
    seen = json.loads(found.read_text())
    assert seen["argv"] == [
        *("flwr-serverapp", "--runtime-api-address", "127.0.0.1:1", "--token", "hidden"),
        *("--root-certificates", "ca.pem", "--parent-pid", "1"),
    ]
    assert "hidden" not in seen["line"] and seen["name"] == "flwr-serverapp" and seen["ours"] == []
    assert "unseen" not in done.stdout


def test_tasks_of_another_kind_are_not_started() -> None:
    assert not Starter().start(SimpleNamespace(task_type="flwr-agentapp"))


def test_a_task_that_reported_its_own_failure_does_not_end_the_executor() -> None:
    """Its token is no longer valid, and Flower interrupts a process whose token is rejected."""
    asked: list[str] = []

    class Refusing(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked.append(self.path)
            self.send_response(401)
            self.send_header("Content-Length", "0")
            self.end_headers()

    def interrupted(number: int, frame: FrameType | None) -> None:
        raise AssertionError("the executor was interrupted")

    server = HTTPServer(("127.0.0.1", 0), Refusing)
    Thread(target=server.serve_forever, daemon=True).start()
    before = signal.signal(signal.SIGINT, interrupted)
    starter = Starter()
    address = f"127.0.0.1:{server.server_port}"
    failed = os.posix_spawn(sys.executable, [sys.executable, "-c", "raise SystemExit(1)"], os.environ)
    starter._running[failed] = SimpleNamespace(
        runtime_api_address=address, insecure=True, root_certificates_path=None, token="spent"
    )
    try:
        while starter._running:
            starter.clean()
            time.sleep(0.01)
    finally:
        signal.signal(signal.SIGINT, before)
        server.shutdown()
        server.server_close()
    assert asked
