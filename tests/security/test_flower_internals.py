"""A device starts only with the Flower whose internals were read; there is no fallback to Flower's own programs."""

from __future__ import annotations

import importlib
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest

from clients.flower_patches import internals as flower_internals
from symphony_fl.cli.main import main


def test_the_installed_flower_is_the_known_one() -> None:
    """A release that changes any of the pinned functions fails here first."""
    flower_internals.check()
    assert {name for _, name in flower_internals.SOURCES} == {
        "start_client_internal",
        "_pull_and_store_message",
        "_push_messages",
        "_insert_message",
        "flower_supernode",
        "_start_supernode_http_api",
        "pull_task_input",
        "push_message",
        "push_task_output",
        "pull_and_inflate_object_from_tree",
        "make_simple_http_retry_invoker",
    }


def test_the_checked_release_is_the_newest_that_is_declared() -> None:
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    assert f"flwr[simulation]>=1.38,<={version('flwr')}" in project["dependencies"]


def _pull_and_store_message(**arguments: object) -> None:
    """A function that differs from Flower's."""


@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        ("clients.device.supernode", ("--insecure", "--superlink", "127.0.0.1:1")),
        (
            "clients.device.warm_executor",
            ("--runtime-api-address", "127.0.0.1:1", "--secret-file", "/dev/null"),
        ),
        ("clients.flower_patches.internals", ()),
    ],
)
def test_no_program_starts_with_a_changed_function(
    program: str,
    arguments: tuple[str, ...],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    main_of_program = importlib.import_module(program).main
    flowers = importlib.import_module(flower_internals.MODULES["node"])
    monkeypatch.setattr(flowers, "_pull_and_store_message", _pull_and_store_message)
    monkeypatch.setattr(sys, "argv", [program, *arguments])
    assert main_of_program() == 3
    said = capsys.readouterr().err.strip()
    assert said.endswith("_pull_and_store_message differs from the one that devices rely on")


def test_another_version_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flower_internals, "version", lambda name: "1.43.0")
    with pytest.raises(
        flower_internals.UnknownFlower, match=r"flwr 1\.43\.0 is installed; devices run with flwr 1\.42\.x"
    ):
        flower_internals.check()


def test_symphony_up_does_not_start_with_a_changed_flower(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    other = tmp_path / "other" / "flwr-1.43.0.dist-info"
    other.mkdir(parents=True)
    (other / "METADATA").write_text("Metadata-Version: 2.1\nName: flwr\nVersion: 1.43.0\n")
    monkeypatch.setenv("PYTHONPATH", f"{other.parent}:.")
    command = ("up", "--superlink", "127.0.0.1:1", "--number", "0", "--insecure")
    assert main([*command, "--device", str(tmp_path / "device"), "--memory", "0.01", "--disk", "0.01"]) == 2
    assert "flwr 1.43.0 is installed; devices run with flwr 1.42.x only" in capsys.readouterr().err
    assert not (tmp_path / "device" / "logs").exists(), "nothing was started"
