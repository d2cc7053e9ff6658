"""The hardware probe on this machine, and the commands that report it."""

import re
import subprocess
import sys
from importlib.metadata import version

import pytest
import torch

from symphony_fl.cli.main import main
from symphony_fl.config.resources import Resources
from symphony_fl.learning.model import hardware
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.rl.step_check import check_training_step

pytestmark = pytest.mark.usefixtures("restore_process_settings")
needs_no_accelerator = pytest.mark.skipif(not hardware.explain_unusable_build(), reason="may have a GPU")


@pytest.fixture
def restore_process_settings(monkeypatch):
    monkeypatch.setattr(hardware, "_probed", None)
    monkeypatch.setattr("symphony_fl.build.resources._local", Resources())
    monkeypatch.setattr("symphony_fl.learning.model.memory_budget._budget", None)


@pytest.mark.integration
@needs_no_accelerator
def test_auto_explains_the_cpu_without_importing_torch():
    code = """
import sys
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.resources import plan_resources, report_resources
recipe = load_recipe("smoke", ["model.device=auto"])
report_resources(recipe, plan_resources(recipe, in_process=True), print)
print("torch" in sys.modules)
"""
    output = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert re.match(r"float32 on the CPU, because .*(is a CPU-only build|has no NVIDIA driver);", output)
    assert output.endswith("False\n")


@needs_no_accelerator
def test_a_process_with_torch_starts_no_probe_without_a_driver(monkeypatch):
    monkeypatch.setattr(hardware, "_run_probe", lambda: pytest.fail("a child process was started"))
    assert hardware.probe_hardware() == hardware.Hardware(problem=hardware.explain_unusable_build())


def test_a_crashing_driver_leaves_the_cpu(tmp_path, monkeypatch):
    (tmp_path / "torch.py").write_text("print('a banner'); raise OSError('libcuda.so.1 is corrupt')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    found = hardware._run_probe()
    assert not found.accelerators and "libcuda.so.1 is corrupt" in found.problem


def test_a_missing_accelerator_is_rejected_up_front(tmp_path, capsys):
    up = ["up", "--superlink", "127.0.0.1:9", "--number", "0", "--device", str(tmp_path / "device")]
    run = ["run", "smoke", "--run-dir", str(tmp_path / "run")]
    for words in (
        [*up, "--accelerator", "cuda:77"],
        [*run, "model.device=cuda:77"],
        ["doctor", "--device", "cuda:77"],
    ):
        assert main(words) == 2
        assert "not usable here" in (error := capsys.readouterr().err) and "use one of auto, cpu" in error
    assert not (tmp_path / "run").exists()


def test_doctor_checks_a_step(capsys):
    assert main(["doctor", "--device", "cpu"]) == 0
    output = capsys.readouterr().out
    assert f"torch {version('torch')}," in output
    assert "SmolLM2-135M" in output
    assert output.count("  ok  ") == 3


@pytest.mark.parametrize(
    ("corrupt", "passes"), [(torch.zeros_like, [True, False, True]), (torch.neg, [True, True, False])]
)
def test_the_check_notices_wrong_gradients(corrupt, passes):
    policy = Policy(load_base("tiny"), rank=8, alpha=16.0)
    for parameter in policy.parameters()[: 2 if corrupt is torch.zeros_like else None]:
        parameter.register_hook(corrupt)
    assert [passed for passed, _ in check_training_step(policy, 1e-3)] == passes
