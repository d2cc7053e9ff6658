"""No output replaces an input or an unrelated file, and a full disk gives one line."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from answering_run import answering_run
from empty_store import empty_store
from in_this_process import run_here

import symphony_fl as sf
from symphony_fl.cli.main import main
from symphony_fl.flower.__main__ import main as run_peer
from symphony_fl.storage.folders import FolderError
from symphony_fl.storage.outputs import RUN_FILES


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))


@pytest.fixture
def run(tmp_path):
    answering_run(tmp_path / "run", [{"sort": 1.0}] * 2)
    return tmp_path / "run"


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("eval mine.json --run run --json mine.json", "mine.json"),
        ("train mine.csv --model tiny --json mine.csv", "mine.csv"),
        ("run smoke --json mine.csv", "mine.csv"),
        ("runs --json link", "mine.csv"),
        ("report --run run --out mine.csv", "mine.csv"),
        ("dashboard --out mine.md", "mine.md"),
        ("frontier smoke --json mine.json", "mine.md"),
        ("bench routing --json mine.json", "mine.svg"),
        ("experiment paper --quick --folder .", "rows.json"),
        ("train rows.csv --model tiny --run-dir .", "result.json"),
        ("run smoke --in-process --run-dir .", "evaluations/mine.csv"),
    ],
)
def test_a_users_file_is_not_replaced(command, name, run, capsys):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text("mine")
    Path("link").symlink_to(name)
    assert main(command.split()) == 2
    assert "would replace" in capsys.readouterr().err and Path(name).read_text() == "mine"


def test_the_python_api_does_not_replace_a_file_in_its_folder(tmp_path):
    Path("history.jsonl").write_text("mine")
    with pytest.raises(FolderError, match=r"would replace its history\.jsonl"):
        sf.run("smoke", folder=tmp_path, in_process=True, progress=None)
    assert Path("history.jsonl").read_text() == "mine"


def test_a_peer_does_not_replace_other_arrays(capsys):
    Path("mine.npz").write_text("mine")
    app = Path(sf.__file__).parents[1] / "examples/flower-classifier"
    assert run_peer([str(app), "--to", "mine.npz"]) == 2
    assert "would replace" in capsys.readouterr().err


def test_an_output_is_replaced_until_it_is_edited(capsys):
    Path("out.json").touch()  # as by mktemp
    assert [main(["runs", "--json", "out.json"]) for _ in range(2)] == [0, 0]
    assert main(["eval", "out.json", "--json", "./out.json"]) == 2
    assert "is an input" in capsys.readouterr().err
    Path("out.json").write_text('{"runs": "my notes"}')
    assert main(["runs", "--json", "out.json"]) == 2


def test_an_export_replaces_only_its_own_output(run):
    export = ["feedback", "export", str(run / "agents/0000"), "--out"]
    assert main(["runs", "--json", "runs.json"]) == 0
    assert [main([*export, name]) for name in ("runs.json", "out.jsonl", "out.jsonl")] == [2, 0, 0]


@pytest.mark.integration
def test_every_file_of_a_run_is_reserved_and_its_report_can_be_repeated(tmp_path):
    run_here("smoke", ["rounds=1", f"tracking.uri={empty_store(tmp_path)}"], tmp_path / "run")
    for out in ([], [], ["--out", "page.html"], ["--out", "page.html"]):
        assert main(["report", "--run", "run", "--samples", "1", *out]) == 0
    assert set(os.listdir("run")) <= {*RUN_FILES, "recipe.json", "run.lock"}


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
@pytest.mark.parametrize("command", ["runs --json /dev/full", "runs --json /dev/stdout", "recipes"])
def test_a_full_disk_gives_one_line(command):
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "symphony_fl.cli", *command.split()],
            stdout=full,
            stderr=subprocess.PIPE,
            text=True,
        )
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert line.startswith("symphony: ") and "No space left on device" in line
