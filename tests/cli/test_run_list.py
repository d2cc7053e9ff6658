"""Runs are found wherever their directories are, and commands name the one that they use."""

import json
import os
import shlex

import pytest

from symphony_fl.cli.gateway import run_of
from symphony_fl.cli.main import main
from symphony_fl.cli.watched import describe_resume
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.run_directory import lock_run, prepare_folder
from symphony_fl.launch.runtime import FLOWER, IN_PROCESS
from symphony_fl.storage.folders import FolderError, named_run


@pytest.fixture
def make_run(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))

    def make(name, at, accuracy=None):
        folder = tmp_path / name
        prepare_folder(load_recipe("smoke"), folder)
        files = {"history.jsonl": ""}
        if accuracy is not None:
            result = {"status": "completed", "accuracy_before": 0.1, "accuracy_after": accuracy}
            files |= {"capabilities.json": "{}", "agents.json": "{}", "result.json": json.dumps(result)}
        for file, text in files.items():
            (folder / file).write_text(text)
            os.utime(folder / file, (at, at))
        return folder

    return make


def list_runs(tmp_path, *words):
    assert main(["runs", *map(str, words), "--json", str(tmp_path / "runs.json")]) == 0
    return [
        (run["folder"], run["status"]) for run in json.loads((tmp_path / "runs.json").read_text())["runs"]
    ]


def test_default_run_is_the_latest_anywhere(make_run, capsys):
    make_run("home/runs/toy", 100, 0.5)
    mine = make_run("project/x", 200, 0.9)
    assert run_of(None) == named_run("x") == mine
    assert f"run {mine} (tiny on " in capsys.readouterr().err
    unfinished = make_run("project/y", 300)
    assert run_of(None) == mine
    assert f"the newer run {unfinished} has not finished" in capsys.readouterr().err


def test_list_shows_status_and_survives_bad_runs(make_run, tmp_path, capsys):
    done, stopped, active = make_run("a", 100, 0.9), make_run("b", 200), make_run("c", 300)
    make_run("gone", 400).rename(tmp_path / "moved")
    (stopped / "recipe.json").write_text("[")
    with lock_run(active):
        assert list_runs(tmp_path) == [
            (str(active), "running"),
            (str(stopped), "interrupted"),
            (str(done), "completed"),
        ]
    (marked,) = (
        line for line in capsys.readouterr().out.splitlines() if line.startswith("  *") and "/" in line
    )
    assert "accuracy 0.100 to 0.900" in marked
    assert list_runs(tmp_path, tmp_path)[0][0] == list_runs(tmp_path)[0][0] == str(tmp_path / "moved")


def test_ambiguous_name_is_rejected(make_run):
    make_run("a/x", 100), make_run("b/x", 200)
    with pytest.raises(FolderError, match="2 runs have this name"):
        named_run("x")


def test_resume_hint_is_a_valid_command(tmp_path):
    folder, recipe = tmp_path / "my run's; folder", load_recipe("smoke")
    for network, runtime, options in (
        (None, IN_PROCESS, ["--in-process"]),
        ("a b", FLOWER, ["--network", "a b"]),
    ):
        command = describe_resume(recipe, folder, network, runtime).partition("with: ")[2]
        assert shlex.split(command) == ["symphony", "resume", str(folder), *options]
