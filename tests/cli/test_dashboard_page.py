"""`symphony dashboard` says where MLflow's page is once it answers, and leaves no process behind."""

from __future__ import annotations

import io
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import urllib.request
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from kill_all import list_survivors

from symphony_fl.cli import compare
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.tracking.tracker import Tracker


def test_wait_pauses_after_each_unhealthy_response(monkeypatch: pytest.MonkeyPatch) -> None:
    statuses, pauses = [503, 503, 200], []

    class Health(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(statuses.pop(0))
            self.end_headers()

    monkeypatch.setattr(compare, "time", SimpleNamespace(monotonic=lambda: 0.0, sleep=pauses.append))
    with HTTPServer(("127.0.0.1", 0), Health) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        running = SimpleNamespace(poll=lambda: None if statuses else 0)
        try:
            compare._wait_for(running, f"http://127.0.0.1:{server.server_port}", io.StringIO())
        finally:
            server.shutdown()
    assert not statuses and len(pauses) >= 2


@pytest.mark.slow
@pytest.mark.parametrize("sign", [signal.SIGTERM, signal.SIGKILL])
def test_the_ui_is_up_when_its_address_is_printed_and_ends_with_the_command(
    tmp_path: Path, sign: signal.Signals, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    uri = f"sqlite:///{tmp_path / 'mlflow.db'}"
    Tracker(uri, load_recipe("smoke", ["tracking.agents=false"]), "run", tmp_path).finish("FINISHED")
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = str(free.getsockname()[1])
    command = [sys.executable, "-m", "symphony_fl.cli", "dashboard", "--port", port]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=os.environ) as page:
        assert page.stdout is not None
        address = next(line for line in page.stdout if line.startswith("http")).split()[0]
        assert address == f"http://127.0.0.1:{port}/#/experiments/1/runs?workflowType=machine_learning"
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=60) as answer:
            assert answer.status == 200
        started = psutil.Process(page.pid).children(recursive=True)
        assert 1 <= len(started) <= 2, "MLflow and its one worker"
        assert main(["dashboard", "--port", port]) == 2, "in use"
        page.send_signal(sign)
    assert not list_survivors(started, timeout=30)


def _has_parameters(database: Path) -> bool:
    """Read the file directly, because an MLflow client would create the tables itself."""
    try:
        with closing(sqlite3.connect(f"{database.as_uri()}?mode=ro", uri=True)) as connection:
            return connection.execute("SELECT 1 FROM params").fetchone() is not None
    except sqlite3.OperationalError:
        return False


@pytest.mark.slow
def test_a_run_that_is_stopped_is_killed_in_mlflow(tmp_path: Path) -> None:
    environment = os.environ | {"SYMPHONY_HOME": str(tmp_path)}
    command = [sys.executable, "-m", "symphony_fl.cli", "run", "smoke", "--in-process", "rounds=500"]
    command += ["tasks.evaluate_every=500", f"--run-dir={tmp_path / 'run'}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as run:
        assert run.stdout is not None
        assert any("round 2/" in line for line in run.stdout)
        while not _has_parameters(tmp_path / "mlflow.db"):  # MLflow makes its tables while the agents learn
            assert run.poll() is None
            time.sleep(0.2)
        run.terminate()
        run.stdout.read()
    from symphony_fl.tracking.mlflow_runs import find_runs

    (found,) = find_runs(f"sqlite:///{tmp_path / 'mlflow.db'}", "symphony-fl")
    assert found.status == "KILLED" and found.params["rounds"] == "500"
