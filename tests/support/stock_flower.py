"""Flower's unmodified programs on loopback, offline, with a private home directory."""

from __future__ import annotations

import os
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.metadata import version
from pathlib import Path

import httpx
import psutil
from kill_all import kill_all
from packaging.version import Version

from symphony_fl.edge.device import FLOWER, free_port

# Before 1.40, SuperNodes connect to a second port, which is open on all interfaces by default.
HAS_GRPC_FLEET = Version(version("flwr")) < Version("1.40")


def disable_cloud_detection(home: Path) -> None:
    """Without this file in HOME, Ray queries the cloud providers' metadata services, even with usage statistics off."""
    (home / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")


class StockFlower:
    def __init__(self, home: Path) -> None:
        self.home, self.port = home, free_port()
        self.fleet_address = f"127.0.0.1:{free_port() if HAS_GRPC_FLEET else self.port}"
        self.processes: list[psutil.Popen] = []
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
        self.environment |= FLOWER | dict.fromkeys(["HOME", "FLWR_HOME", "RAY_TMPDIR", "TMPDIR"], str(home))
        self.environment |= {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "HF_HUB_OFFLINE": "1",
            "OMP_NUM_THREADS": "1",
            "RAY_AUTH_MODE": "token",
            "RAY_AUTH_TOKEN": secrets.token_hex(32),
            "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # listen on loopback
            "RAY_USAGE_STATS_ENABLED": "0",
            "RAY_raylet_start_wait_time_s": "180",
            "RAY_worker_niceness": "0",
        }
        disable_cloud_detection(home)
        (home / "config.toml").write_text(
            f'[superlink]\ndefault = "test"\n[superlink.test]\naddress = "127.0.0.1:{self.port}"\ninsecure = true\n'
        )

    def start(self, *command: str) -> psutil.Popen:
        self.processes.append(psutil.Popen(command, env=self.environment, cwd=self.home))
        return self.processes[-1]

    def start_superlink(self, *options: str) -> None:
        if HAS_GRPC_FLEET:
            options = (*options, f"--fleet-api-address={self.fleet_address}")
        process = self.start(
            "flower-superlink", "--insecure", "--host=127.0.0.1", f"--port={self.port}", *options
        )
        deadline = time.monotonic() + 180
        while process.poll() is None and time.monotonic() < deadline:
            with suppress(httpx.HTTPError):
                httpx.get(f"http://127.0.0.1:{self.port}/health", trust_env=False).raise_for_status()
                return
            time.sleep(0.5)
        raise RuntimeError("the SuperLink did not start")

    def run_app(self, app: Path, *options: str) -> str:
        """Return the output of `flwr run`."""
        command = ["flwr", "run", str(app), "--stream", *options]
        result = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=900)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout + result.stderr


@contextmanager
def open_flower() -> Iterator[StockFlower]:
    with tempfile.TemporaryDirectory(dir="/tmp") as home:  # Ray's socket paths must be short
        flower = StockFlower(Path(home))
        try:
            yield flower
        finally:
            for process in reversed(flower.processes):
                kill_all(process)
