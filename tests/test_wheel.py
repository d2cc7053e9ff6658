"""The package as a wheel: every file is in it, and what is installed from it runs without the checkout."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from empty_store import empty_store

from symphony_fl.tracking.mlflow_runs import find_runs

ROOT = Path(__file__).resolve().parent.parent
PACKAGES = ("symphony_fl", "strategies", "clients", "recipes")
SCRIPT = """
import clients, strategies.fedavg
import symphony_fl as sf

result = sf.resume("renamed", rounds=2, in_process=True, progress=None)
print(sf.__file__, strategies.fedavg.OWNER, result.figures["rounds"])
"""

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    command = [
        sys.executable,
        "-m",
        "pip",
        "wheel",
        "--quiet",
        "--no-deps",
        "--wheel-dir",
        str(folder),
        str(ROOT),
    ]
    subprocess.run(command, check=True)
    (file,) = folder.glob("*.whl")
    return file


def test_every_file_is_in_it(wheel: Path) -> None:
    there = {
        path.relative_to(ROOT).as_posix()
        for package in PACKAGES
        for path in (ROOT / package).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }
    packed = {name for name in zipfile.ZipFile(wheel).namelist() if ".dist-info/" not in name}
    assert packed == there and len(there) > 300


def test_the_installed_wheel_runs_through_flower_in_a_users_project(wheel: Path, tmp_path: Path) -> None:
    """The dependencies are those of this environment. The proxy rejects every connection."""
    site, project = tmp_path / "site", tmp_path / "project"
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--no-deps", "--target", site, wheel], check=True
    )
    (project / "strategies").mkdir(parents=True)
    (project / "strategies/fedavg.py").write_text("OWNER = 'user'")
    (project / "clients.py").write_text(f"print('imported', file=open({str(tmp_path / 'imports')!r}, 'a'))")
    (project / "script.py").write_text(SCRIPT)
    uri = empty_store(project)
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment |= {"PYTHONPATH": str(site), "SYMPHONY_HOME": str(tmp_path / "home")}
    environment |= {"MLFLOW_TRACKING_URI": "sqlite:///mlflow.db", "MLFLOW_EXPERIMENT_NAME": "team"}

    def run(*command):
        done = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
        return done.stdout

    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        environment["http_proxy"] = environment["https_proxy"] = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        run(site / "bin/symphony", "run", "smoke", "rounds=1", "tracking.plots=false", "--run-dir", "run")
        result = json.loads((project / "run/result.json").read_text())
        assert (result["status"], result["runtime"]) == ("completed", "flower")
        (project / "run").rename(project / "renamed")
        assert run(sys.executable, "script.py") == f"{site}/symphony_fl/__init__.py user 2\n"

    assert (tmp_path / "imports").read_text() == "imported\n", "only the user's script imports clients.py"
    assert [(one.status, one.params["rounds"]) for one in find_runs(uri, "team")] == [("FINISHED", "2")]
