"""The ClientApp on a stock SuperNode keeps one identity, and separate state for each run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from flwr.app import ConfigRecord, Context, Message, RecordDict
from flwr.supercore.task_identity import TaskIdentity
from loopback import recipe_of

from clients.client_app import app
from clients.protocol.error_replies import Refused
from clients.protocol.messages import CONFIG, NONCE, pack_greeting
from clients.service.service import Service
from symphony_fl.build import local_data, resources
from symphony_fl.identity.proof_of_possession import new_nonce


@pytest.fixture(autouse=True)
def enter_supernode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.argv", ["flwr-clientapp"])
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    for name in ("_local", "_private"):  # restored after the test
        monkeypatch.setattr(resources, name, getattr(resources, name))
    monkeypatch.setattr(local_data, "_bindings", local_data._bindings)


def pack_handshake(run: str, *overrides: str) -> RecordDict:
    recipe = recipe_of("smoke", "agents=2", *overrides)
    return RecordDict({CONFIG: ConfigRecord({**pack_greeting(run, recipe), NONCE: new_nonce()})})


def start_run(node_config: dict, run: str, *overrides: str) -> str:
    """Return the DID of the agent that answers."""
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 7, 1
    message = Message(pack_handshake(run, *overrides), 7, "query.hello")
    context = Context(1, 7, node_config, RecordDict(), {"run-dir": "chosen-by-server"})
    return app(message, context).content[CONFIG]["did"]


def test_runs_share_an_identity_and_cannot_choose_a_folder(tmp_path: Path) -> None:
    did = start_run({"partition-id": 0}, "first")
    assert start_run({"partition-id": 0}, "second", "seed=1") == did
    assert start_run({"partition-id": 1}, "second", "seed=1") != did
    with pytest.raises(Refused, match="must be 1 to 128 letters"):
        start_run({"partition-id": 0}, "../outside")
    homes = sorted(str(path.parent.relative_to(tmp_path)) for path in tmp_path.rglob("founding.json"))
    assert homes == ["nodes/0/homes/first", "nodes/0/homes/second", "nodes/1/homes/second"]
    assert not (tmp_path / "chosen-by-server").exists()


def test_a_single_run_home_of_an_earlier_release_stays_in_use(tmp_path: Path) -> None:
    home = tmp_path / "node"
    did = Service.in_process(0, home).answer("hello", pack_handshake("old"))[CONFIG]["did"]
    node_config = {"partition-id": 0, "home": str(home)}
    assert start_run(node_config, "new", "seed=1") == start_run(node_config, "old") == did
    assert [path.name for path in (home / "homes").iterdir()] == ["new"]


def test_pins_apply_to_later_runs(tmp_path: Path) -> None:
    agents = {str(agent): start_run({"partition-id": agent}, "first") for agent in range(2)}
    pins = tmp_path / "nodes/0/peers.json"
    pins.touch(0o600)
    pins.write_text(json.dumps({"agents": agents, "encryption": "edge"}))
    with pytest.raises(Refused, match="encryption"):
        start_run({"partition-id": 0}, "second")


@pytest.mark.parametrize("node_config", [{}, {"partition-id": -1}, {"partition-id": "a"}])
def test_an_invalid_partition_id_is_named(node_config: dict) -> None:
    with pytest.raises(Refused, match="partition-id must be a non-negative integer"):
        start_run(node_config, "run")


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"data": "secret.csv"}, "data secret.csv: no such file"),
        ({"tools": "secret.py"}, "tools secret.py: must be FILE.py"),
        ({"reward": "secret.py:score"}, "no such file or module"),
        ({"answer": "secret"}, "need --data"),
        ({"epsilon": "secret"}, "epsilon = 'secret'"),
        ({"epsilon": -1}, "must be from 0"),
        ({"memory-limit": "secret"}, "such as 2.5GB"),
    ],
)
def test_only_the_owner_sees_why_a_setting_is_invalid(settings: dict, reason: str, caplog) -> None:
    with pytest.raises(Refused, match="the node's log has the reason") as error:
        start_run({"partition-id": 0} | settings, "run")
    assert reason in caplog.text
    assert "secret" not in str(error.value)


def test_a_budget_is_remembered_and_an_unknown_key_gets_a_warning(caplog) -> None:
    for settings in ({"epsilon": 8}, {"epsilom": 0}):
        with pytest.raises(Refused, match="this device has a privacy budget"):
            start_run({"partition-id": 0} | settings, "run")
    assert "unknown key 'epsilom' has no effect; did you mean 'epsilon'?" in caplog.text
