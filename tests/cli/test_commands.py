"""The command line: every command and flag, one-line errors, and no heavy imports for them."""

from __future__ import annotations

import errno
import importlib
import json
import os
import signal
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import click
import pytest
import typer

from symphony_fl.cli.arguments import check_writable, write_result
from symphony_fl.cli.main import FAILURE, INTERRUPTED, PANELS, REFUSALS, _app, main

COMMANDS = typer.main.get_command(_app()).commands  # type: ignore[attr-defined]
HEAVY = {"torch", "transformers", "flwr", "ray", "mlflow", "matplotlib", "scipy", "networkx", "numpy"}


@pytest.fixture
def symphony_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    return tmp_path


def refused(words: list[str], capsys: pytest.CaptureFixture[str]) -> str:
    """The one line with which a command is refused."""
    assert main(words) == 2
    said = capsys.readouterr().err
    said = said.partition("\n")[2] if said.startswith("run /") else said
    assert said.startswith("symphony: ") and len(said.splitlines()) == 1
    return said


def python(code: str, **environment: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", code], env=os.environ | environment, capture_output=True, text=True
    )
    return done.stdout


@pytest.mark.parametrize("name", COMMANDS)
def test_help_explains_every_flag(
    name: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    assert main([name, "--help"]) == 0
    said = capsys.readouterr().out.replace(",--", " --")  # a flag with two names
    options = [option for option in COMMANDS[name].params if isinstance(option, click.Option)]
    assert [option.opts[-1] for option in options if not option.help] == [], "say what it does"
    assert [option.opts[-1] for option in options if f" {option.opts[-1]} " not in said] == []


def test_help_explains_arguments(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    assert main(["run", "--help"]) == 0
    said = capsys.readouterr().out
    assert "Recipe name (see `symphony recipes`) or YAML file." in said and "[key=value]..." in said


def test_commands_are_listed_in_panels(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    said = capsys.readouterr().out
    assert all(f"─ {panel} ─" in said for panel in PANELS)
    assert main([]) == 2
    assert capsys.readouterr().out.split() == said.split()


@pytest.mark.parametrize(
    ("words", "about"),
    [
        (["rnu"], "rnu"),
        (["--nonsense"], "--nonsense"),
        (["run"], "RECIPE"),
        (["run", "smoke", "--jsno", "x"], "--jsno"),
        (["run", "smoke", "--json", "/proc/nothing/x"], "--json /proc/nothing/x: cannot be written"),
        (["run", "defualt"], "did you mean 'default'?"),
        (["bench", "everything"], "'learn', 'relay', 'judges'"),
        (["experiment", "novel"], "paper"),
        (["compare"], "name at least one recipe"),
        (["compare", "smoke", "--seeds", "0", "x"], "'x' is not a valid integer"),
        (["compare", "smoke", "--seeds"], "--seeds"),
        (["compare", "--out", "x.html"], "needs --from-mlflow"),
        (["timing", "x", "--mbit", "1", "0"], "must be above 0 and finite"),
        (["up", "--number", "0"], "--superlink"),
        (["up", "--superlink", "x:1", "--number", "one"], "--number"),
        (["key", "x", "--rotate", "--accept"], "--rotate"),
        (["dashboard", "rule=average"], "settings requires --out FILE"),
        (["recipes", "rounds=3"], "needs --show RECIPE"),
        (["options", "--json", "--schema"], "pass only one of these options"),
    ],
)
def test_bad_input_is_one_line_and_status_2(
    words: list[str], about: str, capsys: pytest.CaptureFixture[str], symphony_home: Path
) -> None:
    assert about in refused(words, capsys)


def test_a_missing_result_folder_is_created(tmp_path: Path) -> None:
    file = tmp_path / "results" / "mine" / "compare.json"
    assert check_writable(str(file)) == str(file)
    assert not (tmp_path / "results").exists(), "what comes next may be refused"
    write_result(str(file), {"runs": []})
    assert json.loads(file.read_text()) == {"runs": []}


def test_benchmark_results_are_written_to_a_missing_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("symphony_fl.cli.bench._measure", lambda part, file: {"seconds": 3})
    file = tmp_path / "results" / "mine" / "relay.json"
    assert main(["bench", "relay", "--json", str(file)]) == 0
    assert json.loads(file.read_text()) == json.loads(capsys.readouterr().out) == {"seconds": 3}


def test_standard_output_is_written_to_and_not_replaced(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(
        "symphony_fl.storage.folders.write_json", lambda *_: None
    )  # would rename a file to it
    write_result("/dev/stdout", {"runs": []})
    assert json.loads(capsys.readouterr().out) == {"runs": []}


def test_an_option_takes_several_words(capsys: pytest.CaptureFixture[str], symphony_home: Path) -> None:
    for seeds in (["--seeds", "0", "1", "0"], ["--seeds", "0", "--quick", "--seeds", "1", "0"]):
        said = refused(["experiment", "paper", "--paradigms", "default", "gossip", *seeds], capsys)
        assert "0 1 0: must not contain duplicates" in said


def test_recipes_that_are_compared_have_different_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("symphony_fl.cli.watched.run_each", lambda *_: ())  # nothing is started
    files = [tmp_path / folder / "mine.yaml" for folder in ("a", "b")]
    for rounds, file in enumerate(files, start=1):
        file.parent.mkdir()
        file.write_text(f"extends: smoke\nrounds: {rounds}\n")
    said = refused(["compare", *map(str, files), "--seeds", "0", "1"], capsys)
    assert "recipe names must be distinct, got mine, mine" in said


def test_interrupted_is_status_130(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupt(run: str, uri: str | None) -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr("symphony_fl.tracking.replay.replay_runs", interrupt)
    assert main(["replay", "all"]) == INTERRUPTED
    assert capsys.readouterr().err == "symphony: interrupted\n"


def test_user_facing_error_names_resolve_to_classes() -> None:
    for name in {*REFUSALS, FAILURE}:
        module, _, kind = name.rpartition(".")
        assert issubclass(getattr(importlib.import_module(module), kind), Exception)


def test_an_invalid_path_is_rejected_and_a_full_disk_is_a_failure(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for number, status, advice in ((errno.EACCES, 2, ""), (errno.ENOSPC, 1, "; free some space")):

        def fail(run: str, uri: str | None, number: int = number) -> int:
            raise OSError(number, os.strerror(number), "/a/file")

        monkeypatch.setattr("symphony_fl.tracking.replay.replay_runs", fail)
        assert main(["replay", "all"]) == status
        assert capsys.readouterr().err == f"symphony: /a/file: {os.strerror(number)}{advice}\n"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_shuts_a_command_down_cleanly(number: signal.Signals, tmp_path: Path) -> None:
    """Its temporary folder is removed too."""
    code = (
        "import signal, sys, time\n"
        "signal.signal(signal.SIGHUP, signal.SIG_DFL)  # ignored where the tests were begun with nohup\n"
        "from symphony_fl.cli.main import main; import symphony_fl.tracking.replay as replay\n"
        "from symphony_fl.storage.temporary import temporary_folder\n"
        "def wait(run, uri):\n"
        "    with temporary_folder('x') as folder:\n"
        "        print(folder.path, flush=True)\n"
        "        for _ in range(1200): time.sleep(0.05)  # a signal just before a sleep does not interrupt it\n"
        "replay.replay_runs = wait; sys.exit(main(['replay', 'all']))"
    )
    command = [sys.executable, "-c", code]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None and process.stderr is not None
        folder = Path(process.stdout.readline().strip())
        assert folder.is_dir()
        process.send_signal(number)
        assert process.wait(30) == 128 + number
        assert process.stderr.read() == f"symphony: stopped by {number.name}\n"
    assert not folder.exists()


def test_a_signal_during_a_fork_is_not_lost():
    code = """
import os, signal, subprocess, sys, time
import symphony_fl.tracking.replay as replay
from symphony_fl.cli.main import main

def wait(run, uri):
    os.register_at_fork(after_in_parent=lambda: signal.raise_signal(signal.SIGTERM))
    subprocess.run(["true"], preexec_fn=int)
    time.sleep(30)

replay.replay_runs = wait
sys.exit(main(["replay", "all"]))
"""
    process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert (process.returncode, process.stderr) == (143, "symphony: stopped by SIGTERM\n")


def test_versions(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    names = [line.split()[0] for line in capsys.readouterr().out.splitlines()]
    assert names == ["symphony", "Python", "flwr", "torch"]


def test_the_version_is_that_of_the_package() -> None:
    import tomllib

    from symphony_fl import __version__

    file = Path(__file__).parents[2] / "pyproject.toml"
    assert tomllib.loads(file.read_text())["project"]["version"] == __version__


@pytest.mark.parametrize(
    "words",
    (["--version"], ["--help"], ["run", "default", "exchange.rule.gamma=1"], ["run", "smoke", "agents=5000"]),
)
def test_light_commands_import_nothing_heavy(words: list[str]) -> None:
    code = f"import sys; from symphony_fl.cli.main import main; main({words}); "
    loaded = python(f"{code} print('loaded', sorted({HEAVY} & set(sys.modules)))")
    assert loaded.splitlines()[-1] == "loaded []"


def test_the_package_runs_as_the_command() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "symphony_fl.cli", "--version"], capture_output=True, text=True
    )
    assert done.returncode == 0 and version("flwr") in done.stdout


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("symphony ti", "timing"),
        ("symphony run epi", "epidemic"),
        ("symphony run smoke exchange.ru", "exchange.rule="),
    ],
)
def test_shell_completion(typed: str, offered: str) -> None:
    code = "from symphony_fl.cli.main import main; main([])"
    asked = {"COMP_WORDS": typed, "COMP_CWORD": str(len(typed.split()) - 1)}
    said = python(code, _SYMPHONY_COMPLETE="complete_bash", **asked)
    assert offered in said.split()


def test_duplicated_defaults_agree() -> None:
    from symphony_fl.cli import experiment
    from symphony_fl.config.exchange import TreeOptions
    from symphony_fl.exchange.aggregation import sums
    from symphony_fl.experiment.paradigms import TINY
    from symphony_fl.flower.strategy import FAN_IN
    from symphony_fl.learning.rl import shared_reward

    assert experiment.TINY == TINY and TreeOptions().fan_in == FAN_IN
    assert sums.MAX_COUNT == shared_reward.MAX_COUNT


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["run", "smoke", "--in-process", "--run-dir", "/proc/nowhere"], "/proc/nowhere: cannot be created"),
        (["key", "/proc/nowhere"], "/proc/nowhere: cannot be created"),
        (["up", "--superlink", "a:1", "--number", "-1"], "--number"),
        (["up", "--superlink", "localhost", "--number", "0"], "the port is missing"),
        (
            ["up", "--superlink", "a:1", "--number", "0", "--root-certificates", "/nope"],
            "/nope: No such file",
        ),
        (["up", "--superlink", "a:1", "--number", "0", "--device", "/proc/nowhere"], "cannot be created"),
        (["run", "smoke", "--network", "/nope"], "--network /nope: is not a network directory"),
        (["run", "smoke", "limits.gpu_share=0.5", "--in-process"], "has no effect because model.device"),
        (["frontier", "defualt"], "did you mean 'default'?"),
        (["frontier", ""], "recipe '': unknown"),
        (["compare", "smoke", "--seeds", "0", "0"], "must not contain duplicates"),
        (["export", "--to", "/proc", "--run", "/proc"], "already exists"),
        (["ask", "reverse abc", "--run", "/proc"], "/proc: is not a run directory"),
        (["gateway", "--run", "/proc"], "/proc: is not a run directory"),
    ],
)
def test_invalid_arguments_are_rejected_in_one_line(
    words: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(words) == 2
    error = capsys.readouterr().err
    assert said in error and "Traceback" not in error


def test_a_public_gateway_needs_tls(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("recipe.json", "agents.json", "capabilities.json"):
        (tmp_path / name).write_text("{}")
    assert "needs --certificate" in refused(["gateway", "--run", str(tmp_path), "--host", "0.0.0.0"], capsys)
