"""The stub for Ray's agents reports no ports, and does not outlive the raylet."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from clients.flower_patches import idle_agent


def test_the_stub_exits_if_its_raylet_is_already_gone(tmp_path: Path) -> None:
    """Its parent is another process by then, here this one."""
    command = [sys.executable, "-ISB", str(Path(idle_agent.__file__)), "ray/dashboard/agent.py"]
    command += ["--node-id=abc", f"--session-dir={tmp_path}"]
    subprocess.run(command, env=os.environ | {"RAY_RAYLET_PID": "1"}, check=True, timeout=60)
    files = {path.name: path.read_text() for path in tmp_path.iterdir()}
    assert files == {f"{name}_abc": "-1" for name in idle_agent.PORTS["dashboard/agent.py"]}
