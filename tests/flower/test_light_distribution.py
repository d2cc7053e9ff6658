"""The light wheel, in a fresh environment with the oldest supported Flower."""

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
APP = """
import sys
from gossip_app import create_grid, run
from symphony_fl.flower import GossipStrategy

for options in ({}, {"rule": "tree"}, {"density": 0.05, "topology": "ring"}, {"rule": "average"}):
    assert run(GossipStrategy(**options), create_grid()).arrays["weight"].numpy().any()
import symphony_fl
print(symphony_fl.__file__, "torch" in sys.modules)
"""

pytestmark = pytest.mark.integration


def call(*command, **options):
    result = subprocess.run(list(map(str, command)), capture_output=True, text=True, **options)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    folder = tmp_path_factory.mktemp("light")
    call(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", folder, ROOT / "packaging/flower")
    (file,) = folder.glob("*.whl")
    return file


def test_no_file_collides_with_the_full_distribution(wheel):
    names = zipfile.ZipFile(wheel).namelist()
    roots = {name.partition("/")[0] for name in names if ".dist-info/" not in name}
    assert roots == {"symphony_fl.py", "_symphony_fl_flower"}
    assert not [name for name in names if name.endswith(".pyc") or "/learning/" in name]


def test_app_runs_on_the_oldest_flower_and_prefers_a_full_installation(wheel, tmp_path):
    call(sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv")
    python = tmp_path / "venv/bin/python"
    call(sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", wheel, "flwr==1.28.0")
    environment = {
        "PYTHONPATH": str(ROOT / "tests/support"),
        "FLWR_TELEMETRY_ENABLED": "0",
        "HOME": str(tmp_path),
    }
    origin, has_torch = call(python, "-c", APP, cwd=tmp_path, env=environment).split()
    assert "/_symphony_fl_flower/" in origin and has_torch == "False"
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "full.pth").write_text(f"{ROOT}\n")  # as an editable installation does
    assert call(python, "-c", APP, cwd=tmp_path, env=environment).startswith(str(ROOT / "symphony_fl"))
