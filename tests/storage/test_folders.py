"""Folders and files that only their owner may enter, also where an earlier version left them open."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from symphony_fl.storage.folders import (
    FolderError,
    closed_folder,
    closed_run_folder,
    default_tracking_uri,
    named_run,
    private_opener,
    write_atomically,
)


def _mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_open_directories_are_restricted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = tmp_path / "home"
    run = home / "runs" / "old"
    run.mkdir(parents=True)
    (run / "recipe.json").touch()
    (home / "mlflow.db").touch()
    for path, mode in {home: 0o755, run: 0o775, home / "mlflow.db": 0o644}.items():
        path.chmod(mode)
    monkeypatch.setenv("SYMPHONY_HOME", str(home))
    default_tracking_uri()
    closed_run_folder(run)
    assert (_mode(home), _mode(run), _mode(home / "mlflow.db")) == (0o700, 0o700, 0o600)


def test_a_run_is_found_by_path_or_by_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    among = tmp_path / "home/runs/mine"
    among.mkdir(parents=True)
    assert named_run("mine") == named_run(Path("mine")) == among
    assert named_run("./mine") == named_run(tmp_path / "mine") == tmp_path / "mine"
    assert named_run("none") == tmp_path / "none", "what is refused is named as a path"
    (tmp_path / "mine").mkdir()
    assert named_run("mine") == tmp_path / "mine", "what is here goes first"


def test_an_unrelated_directory_keeps_its_mode(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").touch()
    tmp_path.chmod(0o755)
    assert _mode(closed_run_folder(tmp_path)) == 0o755


def test_files_are_private_under_any_umask(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        write_atomically(tmp_path / "whole", b"x")
        with open(tmp_path / "appended", "ab", opener=private_opener):
            pass
        closed_folder(tmp_path / "folder")
    finally:
        os.umask(before)
    assert (_mode(tmp_path / "whole"), _mode(tmp_path / "appended")) == (0o600, 0o600)
    assert _mode(tmp_path / "folder") == 0o700


def test_another_users_open_folder_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path.chmod(0o755)
    monkeypatch.setattr(os, "getuid", lambda: tmp_path.stat().st_uid + 1)
    with pytest.raises(FolderError, match="mode 0755.*chown"):
        closed_folder(tmp_path)
