"""The tutorial's commands, with a tiny model and one round."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from chat_models import save_chat_model

PAGE = Path(__file__).resolve().parents[2] / "docs/tutorial.md"
MODEL = "ibm-granite/granite-4.0-350m"
BRIEF = """
    selfplay.bootstrap=0 tasks.rows.warm_start=0 tasks.rows.writer= tasks.held_out=1 learner.steps=1
    learner.supervised=2 tracking.plots=false
""".split()


def split_command(line):
    """Return the arguments of a `symphony` line in the form that starts warm."""
    return [sys.executable, "-m", "symphony_fl.cli.main", *shlex.split(line)[1:]]


def run(block, typed=""):
    """Run a block's shell text, and then its `symphony` lines."""
    lines = re.findall(r"(?m)^symphony .*", block)
    commands = [
        ["bash", "-euc", block.partition(lines[0])[0] if lines else block],
        *map(split_command, lines),
    ]
    output = "".join(subprocess.check_output(command, input=typed, text=True) for command in commands)
    print(output)
    return output


@contextmanager
def start(command, ready):
    """Yield a command's process and its first line that matches `ready`."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(split_command(command), text=True, start_new_session=True, **pipes) as process:
        try:
            yield process, next(line for line in process.stdout if re.search(ready, line))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


def shorten(command):
    """Add the options of a brief run to a line that trains."""
    options = [*BRIEF, *["--rounds 1"] * ("--rounds 0" not in command[0])]
    options += ["--in-process"] * ("--peers" not in command[0])
    return " ".join([command[0].replace(" --rounds 2", ""), *options])


def follow_tutorial(model, monkeypatch):
    text = re.sub(r"(?m)^symphony train .*", shorten, PAGE.read_text().replace(MODEL, model))
    blocks = re.findall(r"```bash\n(.*?)```", text, re.DOTALL)
    _, copy, talk, train, correct, export, gateway, request, found, join = blocks
    run(copy)
    Path("todo_test.jsonl").write_text(Path("todo_test.jsonl").read_text().splitlines()[0])
    assert json.loads(re.search(r"```json\n(.*?)```", text, re.DOTALL)[1]) == json.loads(
        Path("todo.json").read_text()
    )
    assert "reply: Hello" in run(talk, "What is on my list?\n")
    assert "accuracy after" in run(train)
    assert "corrections.csv" in run(correct)
    run(export)
    assert Path("todo-model/adapter_model.safetensors").is_file()
    with start(gateway, ":8470"):
        assert "Hello" in json.loads(run(request))["choices"][0]["message"]["content"]
    with start(found, "^symphony up --join") as (founder, line):
        assert join.startswith("export SYMPHONY_HOME=$PWD/friend\n")
        monkeypatch.setenv("SYMPHONY_HOME", str(Path("friend").absolute()))
        assert "accuracy after" in run(join.replace("INVITATION", line.split()[3]))
        print(founder.communicate()[0])
        assert founder.returncode == 0


@pytest.mark.integration
@pytest.mark.loopback
@pytest.mark.warm
def test_the_tutorial_runs(tmp_path_factory, monkeypatch):
    folder = tmp_path_factory.mktemp("t")  # a socket's path is limited to 100 bytes
    monkeypatch.chdir(folder)
    monkeypatch.setenv("SYMPHONY_HOME", str(folder / "home"))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    follow_tutorial(str(save_chat_model(folder / "model", "smollm2", says=["Hello"])), monkeypatch)
