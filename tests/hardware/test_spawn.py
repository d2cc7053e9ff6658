"""The processes of macOS, which are spawned instead of forked. Every process of these tests lacks `os.fork`."""

import os
import subprocess
import sys

import pytest
from edge_processes import Loopback
from in_this_process import run_here

import symphony_fl as sf
from symphony_fl.launch.processes import START_METHOD

SMALL = ["agents=2", "rounds=1", "tracking.plots=false", "learner.prompts=16"]


@pytest.fixture(autouse=True)
def forbid_forks(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(
        "import os\ndef fork(): raise SystemExit('forked')\nos.fork = fork\ndel os.sched_getaffinity"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv(START_METHOD, "spawn")
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))


def read_adapter(folder):
    (file,) = sorted(folder.glob("**/adapter/adapter_model.safetensors"))[:1]
    return file.read_bytes()


@pytest.mark.parametrize("in_process", [pytest.param(True, marks=pytest.mark.integration), False])
@pytest.mark.slow
def test_spawned_workers_train_the_same_adapter(tmp_path, in_process):
    sf.run("smoke", SMALL, in_process=in_process, folder=tmp_path / "spawned")
    run_here("smoke", SMALL, tmp_path / "here")
    assert read_adapter(tmp_path / "spawned") == read_adapter(tmp_path / "here")


def test_a_program_ends_with_its_killed_parent():
    code = """
import signal, subprocess, sys
from symphony_fl.launch.processes import bind_to_parent
program = [sys.executable, "-c", "import signal; print('up', flush=True); signal.pause()"]
subprocess.run(**bind_to_parent(program, signal.SIGTERM))
"""
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline() == b"up\n"
        parent.kill()
        parent.wait()
        assert parent.communicate(timeout=120)[0] == b"", "the pipe closes when the program has ended"


@pytest.mark.slow
def test_a_network_and_its_devices_run_without_forks(tmp_path):
    network = Loopback(tmp_path)
    try:
        network.start_network()
        for number in range(2):
            network.start_device(number, "--accelerator", "auto")
        run = network.symphony(
            "run", "run", "smoke", *SMALL, "model.device=cuda", "--network", str(network.network)
        )
        assert run.wait(900) == 0, network.said()
    finally:
        network.close()
