"""The tutorial's commands, with a tiny model and one round."""

import csv
import json
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from chat_models import save_chat_model

PAGE = Path(__file__).resolve().parents[2] / "docs/tutorial.md"
MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
LABELS = ("account", "billing", "delivery", "product")


def run(commands):
    output = subprocess.run(["bash", "-euc", commands], check=True, stdout=subprocess.PIPE, text=True).stdout
    print(output)
    return output


@contextmanager
def start(command, ready):
    """Yield a command's process and its first line that matches `ready`."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(
        ["bash", "-c", f"exec {command}"], text=True, start_new_session=True, **pipes
    ) as process:
        try:
            yield process, next(line for line in process.stdout if re.search(ready, line))
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)


def follow_tutorial(model):
    text = PAGE.read_text().replace(MODEL, model).replace("--rounds 6", "--rounds 1")
    blocks = re.findall(r"```bash\n(.*?)```", text, re.DOTALL)
    _, train, use, dashboard, gateway, request, found, join = blocks
    assert "accuracy after" in run(train)
    run(use)
    assert Path("tickets-model/adapter_model.safetensors").is_file()
    with start(dashboard, "Ctrl-C"):
        assert "MLflow" in run("curl --fail http://127.0.0.1:5000")
    with start(gateway, ":8470"):
        assert json.loads(run(request))["choices"][0]["message"]["content"] in LABELS
    with start(found, "^symphony up --join") as (founder, line):
        run(join.replace("INVITATION", line.split()[3]))
        print(founder.communicate()[0])
        assert founder.returncode == 0
    for file in ("labelled.csv", "friend.csv"):
        rows = csv.DictReader(Path(file).read_text(encoding="utf-8-sig").splitlines())
        assert [row["prediction"] in LABELS for row in rows] == [True] * 8


@pytest.mark.integration
@pytest.mark.loopback
def test_the_tutorial_runs(tmp_path_factory, monkeypatch):
    folder = tmp_path_factory.mktemp("t")  # a socket's path is limited to 100 bytes
    monkeypatch.chdir(folder)
    monkeypatch.setenv("SYMPHONY_HOME", str(folder / "home"))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    follow_tutorial(str(save_chat_model(folder / "model", "smollm2")))
