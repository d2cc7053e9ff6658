"""The Flower bundle, the distributions and the Docker context hold the app, and no file of the user."""

import io
import shutil
import subprocess
import sys
import tarfile
import zipfile

import pytest
from checkout import ROOT, copy_checkout
from docker.utils.build import exclude_paths
from flwr.cli.build import build_fab_from_disk

from symphony_fl.launch.staging import staged

PACKAGES = ("symphony_fl", "strategies", "clients", "recipes")
IMAGE_FILES = (".python-version", "Makefile", "scripts/install.sh")
USER_FOLDERS = (".", "mine", "mine/clients", "scripts", "examples", "recipes", "symphony_fl/examples/data")
PACKAGE_FOLDERS = (
    "clients",
    "strategies",
    "symphony_fl",
    "symphony_fl/data",
    "symphony_fl/sources/rows/benchmarks/data/gsm8k",
    "symphony_fl/toy/shipped",
)
DATA_FILES = (
    "rows.jsonl",
    "rows.json",
    "rows.csv",
    "rows.sqlite",
    "notes.md",
    "run/recipe.yaml",
    ".env",
    "key",
)
USER_FILES = (
    *(f"{folder}/{name}" for folder in USER_FOLDERS + PACKAGE_FOLDERS for name in DATA_FILES),
    *(f"{folder}/my_reward.py" for folder in USER_FOLDERS),
    ".git/config",
    ".venv/lib/library.py",
)


def list_files(folder):
    return {file.relative_to(folder).as_posix() for file in folder.rglob("*") if file.is_file()}


@pytest.fixture(scope="module")
def package_files():
    names = {f"{package}/{name}" for package in PACKAGES for name in list_files(ROOT / package)}
    return {name for name in names if "__pycache__" not in name}


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """A checkout in which a user has worked."""
    folder = copy_checkout(tmp_path_factory.mktemp("used") / "app")
    for name in USER_FILES:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("private")
    for name in (*IMAGE_FILES, ".gitignore"):
        shutil.copy(ROOT / name, folder / name)
    (folder / "examples/data").symlink_to("../symphony_fl/examples/data")
    return folder


def test_the_bundle_holds_only_the_app_whether_staged_or_not(checkout, package_files):
    bundle = build_fab_from_disk(checkout)
    names = set(zipfile.ZipFile(io.BytesIO(bundle)).namelist())
    assert names - package_files == {"pyproject.toml", "LICENSE", ".info/CONTENT"}
    with staged(checkout) as copy:
        assert not list(copy.rglob("rows.json*"))
        assert build_fab_from_disk(copy) == bundle


def test_the_docker_context_holds_only_what_an_image_installs(checkout, package_files):
    lines = (ROOT / ".dockerignore").read_text().splitlines()
    patterns = [line for line in lines if line and not line.startswith("#")]
    context = {name for name in exclude_paths(str(checkout), patterns) if (checkout / name).is_file()}
    assert context == package_files | {"pyproject.toml", "README.md", "LICENSE", *IMAGE_FILES}


@pytest.mark.integration
def test_the_distributions_hold_only_the_packages(checkout, package_files, tmp_path):
    build = [sys.executable, "-m", "uv", "build", "--python", sys.executable, "--sdist", "--wheel"]
    subprocess.run([*build, "--out-dir", tmp_path, checkout], check=True)
    with tarfile.open(next(tmp_path.glob("*.tar.gz"))) as sdist:
        names = {name.partition("/")[2] for name in sdist.getnames()}
    assert names == package_files | {"pyproject.toml", "README.md", "LICENSE", "PKG-INFO", ".gitignore"}
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        assert {name for name in wheel.namelist() if ".dist-info/" not in name} == package_files
