"""Runs on a simulated accelerator (`tests/support/simulated_device/`), each in a process of its own."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent


def run_with_device(*arguments, path="", **variables):
    paths = [str(path), str(HERE.parent / "support" / "simulated_device"), os.environ.get("PYTHONPATH", "")]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, paths))} | variables
    done = subprocess.run(
        [sys.executable, "-m", *map(str, arguments)], env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
    return done.stdout


@pytest.mark.parametrize(
    "cases",
    [
        pytest.param("not weekly", marks=pytest.mark.integration),
        pytest.param("weekly", marks=pytest.mark.weekly),
    ],
)
def test_learners_serving_and_devices_follow_the_rules_of_a_gpu(tmp_path, cases):
    options = ["-q", "--tb=short", "--fail-on-skip", "-p", "no:cacheprovider", f"--basetemp={tmp_path}"]
    assert " passed" in run_with_device("pytest", HERE / "cases_on_device.py", "-m", cases, *options)


def test_an_accelerator_survives_a_crash_of_bitsandbytes(tmp_path):
    (tmp_path / "bitsandbytes.py").write_text("import os; os._exit(1)")
    (tmp_path / "probe.py").write_text(
        "from symphony_fl.learning.model.hardware import probe_hardware; print(probe_hardware())"
    )
    output = run_with_device("probe", path=tmp_path)
    assert "device='sim:0'" in output and "nf4=False" in output


@pytest.mark.slow
@pytest.mark.parametrize("runtime", [[], ["--in-process"]])
def test_a_simulation_runs_on_the_probed_accelerator(tmp_path, runtime):
    words = [
        "run",
        "smoke",
        "model.device=auto",
        "limits.at_once=0",
        "rounds=1",
        "--run-dir",
        tmp_path / "run",
    ]
    output = run_with_device("symphony_fl.cli", *words, *runtime, SYMPHONY_HOME=str(tmp_path))
    assert "float32 on sim:0 (simulated" in output
    resources = json.loads((tmp_path / "run" / "resources.json").read_text())
    assert (resources["devices"], resources["at_once"]) == (["sim:0"], 1)
