"""Two devices train on different private files, and no row text leaves either of them."""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from device import Process, fork_agent, greeting, order
from edge_processes import Loopback
from empty_store import empty_store
from flwr.app import Message
from in_this_process import play

from clients.protocol.content import to_bytes
from clients.transport.agent_client import AgentRefused, call_agent
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.bindings import parse_bindings, write_bindings
from symphony_fl.metrics.history import History

OVERRIDES = (
    *"agents=2 rounds=2 ledger=true selfplay=none learner.steps=2 learner.prompts=8 learner.supervised=4".split(),
    *"tasks.skills=[mine] tasks.held_out=4 tracking.plots=false".split(),
    "tasks.rows=[{name: mine, source: /not/on/the/server.jsonl}]",
)
REWARDS = """
from pathlib import Path

def length(prompts, completions, **columns):
    if Path(__file__).with_name("crash").exists():
        raise ValueError(prompts[0])
    return [float(len(completion)) for completion in completions]
"""


@dataclass
class Owner:
    """A device owner's files, and the texts in them that must stay on the device."""

    folder: Path
    secrets: list[str]

    @property
    def options(self) -> dict[str, str]:
        files = {"--data": "rows.csv", "--test": "test.csv", "--reward": "rewards.py:length"}
        return {option: f"mine={self.folder / file}" for option, file in files.items()}

    def find_secrets(self, content: bytes) -> list[str]:
        return [secret for secret in self.secrets if secret.encode() in content]


@pytest.fixture
def owners(tmp_path: Path) -> list[Owner]:
    """Owners of 30 and 55 training rows, and of 5 and 8 test rows."""
    result = []
    for number, (train, test) in enumerate([(30, 5), (55, 8)]):
        folder, rng = tmp_path / f"confidential{number}", random.Random(number)
        folder.mkdir()
        words = ["".join(rng.choices("ghijklmnopqrst", k=7)) for _ in range(train + test)]
        lines = [f"<reverse>{word}=,{word[::-1]},x\n" for word in words]
        header = f"prompt,answer,diagnosis{number}\n"
        (folder / "rows.csv").write_text("".join([header, *lines[:train], f"unanswered{number},,x\n"]))
        (folder / "test.csv").write_text("".join([header, *lines[train:]]))
        (folder / "rewards.py").write_text(REWARDS)
        others = [folder.name, f"diagnosis{number}", f"unanswered{number}"]
        result.append(Owner(folder, [*words, *(word[::-1] for word in words), *others]))
    return result


@pytest.fixture
def start(tmp_path: Path, owners: list[Owner]) -> Iterator[Callable[[int], Path]]:
    """A function that starts an owner's agent process and returns the device's folder."""
    processes: list[Process] = []

    def start_device(number: int) -> Path:
        device = tmp_path / f"dev{number}"
        device.mkdir(mode=0o700)
        write_bindings(device, parse_bindings(*([value] for value in owners[number].options.values())))
        processes.append(fork_agent(device, number))
        return device

    yield start_device
    for process in processes:
        process.kill()
        process.wait()


def _read_all(*folders: Path) -> bytes:
    return b"".join(file.read_bytes() for folder in folders for file in folder.rglob("*") if file.is_file())


def _check_run(run: Path, owners: list[Owner], devices: list[Path], server: bytes) -> None:
    history = History(run / "history.jsonl")
    for number, owner in enumerate(owners):
        metrics = history.metrics("train", 2, number)
        assert metrics["merged"] == 1 and metrics["grad_norm"] > 0 and metrics["ledger_bytes"] > 0
        assert history.metrics("evaluate", 2, number)["held_out/mine"] == (5, 8)[number]
        assert f"{(30, 55)[number]} training rows".encode() in _read_all(devices[number])
        assert owner.find_secrets(_read_all(devices[number] / "homes")), "its own memory holds its rows"
        assert not owner.find_secrets(server + _read_all(run, devices[1 - number]))


@pytest.mark.integration
def test_no_reply_holds_a_row(tmp_path: Path, owners: list[Owner], start: Callable[[int], Path]) -> None:
    devices, replies = [start(0), start(1)], []

    def relay(agent: int, message: Message) -> Message:
        kind = message.metadata.message_type.rpartition(".")[2]
        content = call_agent(devices[agent] / "agent.sock", kind, message.content)
        replies.append(to_bytes(content))
        return Message(content, reply_to=message)

    recipe = load_recipe("default", [*OVERRIDES, f"tracking.uri={empty_store(tmp_path)}"])
    assert play(recipe, tmp_path / "run", relay)["status"] == "completed"
    _check_run(tmp_path / "run", owners, devices, b"".join(replies))


@pytest.mark.integration
def test_errors_quote_rows_only_in_the_own_log(owners: list[Owner], start: Callable[[int], Path]) -> None:
    device, owner = start(0), owners[0]

    def check_rejection(kind: str, *overrides: str) -> None:
        recipe, logged = (
            load_recipe("default", [*OVERRIDES, *overrides]),
            (device / "agent.log").stat().st_size,
        )
        content = greeting(recipe) if kind == "hello" else order(recipe, 1, {}, {})
        with pytest.raises(AgentRefused, match="log") as caught:
            call_agent(device / "agent.sock", kind, content)
        assert not owner.find_secrets(str(caught.value).encode())
        assert owner.find_secrets((device / "agent.log").read_bytes()[logged:])

    for rows in ("prompt: missing", "labels: [a, b]", "metric: numeric", "template: 'Z{prompt}'"):
        check_rejection("hello", f"tasks.rows=[{{name: mine, {rows}}}]")
    check_rejection("hello", "tasks.rows=[{name: mine, max_new_tokens: 2}]", "learner.max_new_tokens=2")
    call_agent(device / "agent.sock", "hello", greeting(load_recipe("default", OVERRIDES)))
    (owner.folder / "crash").touch()
    check_rejection("train")
    check_rejection("evaluate")


@pytest.mark.integration
def test_two_devices_on_a_network(tmp_path: Path, owners: list[Owner]) -> None:
    loopback, run = Loopback(tmp_path), tmp_path / "run"
    command = ("run", "default", *OVERRIDES, "--network", str(loopback.network), "--run-dir")
    try:
        loopback.start_network()
        devices = [
            loopback.start_device(number, *map("=".join, owner.options.items()))
            for number, owner in enumerate(owners)
        ]
        assert loopback.symphony("run", *command, str(run)).wait(600) == 0, loopback.said()
        for owner in owners:
            (owner.folder / "crash").touch()
        assert loopback.symphony("run", *command, str(tmp_path / "failed")).wait(600) != 0
        export = ("export", "--device", str(devices[0]), "--to", str(tmp_path / "exported"))
        assert loopback.symphony("export", *export).wait(600) == 0, loopback.said()
    finally:
        loopback.close()
    assert "logs/agent.log" in json.loads((tmp_path / "failed/result.json").read_text())["error"]
    assert (tmp_path / "exported/adapter_model.safetensors").is_file()
    server = _read_all(loopback.network, *(tmp_path / name for name in ("symphony", "failed", "exported")))
    server += (tmp_path / "run.txt").read_bytes() + (tmp_path / "network.txt").read_bytes()
    _check_run(run, owners, devices, server)
