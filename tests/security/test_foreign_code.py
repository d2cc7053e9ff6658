"""A device runs the code installed on it: the bundle of a run, no matter who started it, is neither fetched nor opened.

On Flower's own state of a node, and (slow) through the deployed path: a real SuperLink, `symphony up`, `flwr run`.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import foreign_app
import pytest
from edge_processes import Loopback
from flwr.app import ConfigRecord, Message, RecordDict
from flwr.supercore.inflatable.inflatable_object import get_all_nested_objects, get_object_tree
from flwr.supercore.object_store import ObjectStoreFactory
from flwr.supercore.run import Run
from flwr.supercore.task_identity import TaskIdentity
from flwr.supernode import start_client_internal as node
from flwr.supernode.nodestate import NodeState, NodeStateFactory

from clients.device.run_admission import APP
from clients.device.supernode import NO_FAB, InstalledAppOnly
from symphony_fl.edge.refused_runs import read_refused_runs
from symphony_fl.edge.status import device_status

pytestmark = pytest.mark.loopback
PYPROJECT = Path(__file__).parents[2] / "pyproject.toml"


class Open(Loopback):
    """A SuperLink without TLS, on which anybody may start runs, and one device."""

    def start(self) -> None:
        home = self.folder / "flwr"
        home.mkdir()
        (home / "config.toml").write_text(
            f'[superlink]\ndefault = "net"\n[superlink.net]\naddress = "127.0.0.1:{self.port}"\ninsecure = true\n'
        )
        programs = Path(sys.executable).parent
        self.environment |= {
            "FLWR_HOME": str(home),
            "FLWR_TELEMETRY_ENABLED": "0",
            "FLWR_DISABLE_UPDATE_CHECK": "1",
            "FLWR_DISABLE_RUNTIME_DEPENDENCY_INSTALLATION": "1",
            "PATH": f"{programs}:{os.environ['PATH']}",
        }
        self.program(
            "superlink", "flower-superlink", "--insecure", "--host", "127.0.0.1", "--port", str(self.port)
        )
        chosen = f"--superlink 127.0.0.1:{self.port} --number 0 --insecure --memory 0.1 --disk 0.01".split()
        self.symphony("d0", "up", *chosen, "--device", str(self.device(0)))

    def ready(self) -> bool:
        """Whether the SuperLink takes connections."""
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def program(self, name: str, *command: str) -> None:
        with (self.folder / f"{name}.txt").open("ab") as output:
            self.commands[name] = subprocess.Popen(
                command, env=self.environment, cwd=self.folder, stdout=output, stderr=subprocess.STDOUT
            )

    def flwr_run(self, app: Path) -> None:
        """Start a run of that app and return."""
        command = ["flwr", "run", str(app), "net"]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Open]:
    loopback = Open(tmp_path_factory.mktemp("open"))
    try:
        loopback.start()
        loopback.wait(loopback.ready, 60)
        yield loopback
    finally:
        loopback.close()


def test_the_app_name_matches_the_project_file() -> None:
    values = tomllib.loads(PYPROJECT.read_text())
    assert f"{values['tool']['flwr']['app']['publisher']}/{values['project']['name']}" == APP


def _received(device: Path, fab_id: str) -> tuple[NodeState, int]:
    """A node's state after the first message of a run of that app, and how often its bundle was asked for."""
    TaskIdentity.run_id, TaskIdentity.node_id, TaskIdentity.task_id = 1, 1, 1
    run = replace(Run.create_empty(7), fab_id=fab_id, fab_hash="f" * 64)
    message = Message(RecordDict({"config": ConfigRecord({"run": "x"})}), 5, "query.hello")
    message.metadata.__dict__.update(_run_id=7, _message_id=message.object_id)
    objects = {name: part.deflate() for name, part in get_all_nested_objects(message).items()}
    asked: list[str] = []
    stores = ObjectStoreFactory()
    state = NodeStateFactory(stores).state()
    state.set_node_id(5)
    pull = InstalledAppOnly(node._pull_and_store_message)
    assert 7 == pull(
        state=state,
        object_store=stores.store(),
        node_config={"socket": str(device / "agent.sock")},
        receive=lambda: (message, get_object_tree(message)),
        get_run=lambda run_id: run,
        get_fab=lambda fab_hash, run_id: asked.append(fab_hash),  # type: ignore[arg-type, return-value]
        pull_object=lambda run_id, name: objects[name],
        confirm_message_received=lambda run_id, message_id: None,
        trusted_entities=None,
    )
    return state, len(asked)


def test_the_node_answers_for_another_app_and_asks_for_no_bundle(tmp_path: Path) -> None:
    state, asked = _received(tmp_path, "mallory/mallory")
    (answer,) = state.get_messages_legacy(is_reply=True)
    assert answer.error.reason == f"foreign_app: fab_id = 'mallory/mallory': this device runs {APP!r} only"
    assert asked == 0 and state.get_run(7) is None
    assert read_refused_runs(tmp_path) == {"foreign_app": 1}


def test_a_message_of_our_app_arrives_without_its_bundle(tmp_path: Path) -> None:
    state, asked = _received(tmp_path, APP)
    (message,) = state.get_messages_legacy(is_reply=False)
    assert message.metadata.message_type == "query.hello"
    run = state.get_run(7)
    assert asked == 0 and run is not None and run.fab_hash == NO_FAB.hash_str
    assert read_refused_runs(tmp_path) == {}


def test_a_leftover_reply_is_sent_before_the_next_message_is_pulled(tmp_path):
    state, _ = _received(tmp_path, "mallory/mallory")  # leaves an unsent reply
    pulls, unused = [], dict.fromkeys(("get_run", "get_fab", "pull_object", "confirm_message_received"))

    def pull():
        return InstalledAppOnly(node._pull_and_store_message)(
            state, state.object_store, {}, lambda: pulls.append(1), trusted_entities=None, **unused
        )

    assert pull() == 7 and not pulls
    assert len(state.get_messages_legacy(is_reply=True)) == 1
    assert pull() is None and pulls == [1]


@pytest.mark.slow
def test_a_run_of_another_app_is_rejected_by_name_and_counted(network: Open, tmp_path: Path) -> None:
    marks, replies = tmp_path / "marks", tmp_path / "replies.json"
    network.flwr_run(foreign_app.make(tmp_path / "app", "mallory/mallory", marks, replies))
    network.wait(replies.exists, 120)
    ((failed, reason),) = json.loads(replies.read_text())
    assert failed and reason == f"foreign_app: fab_id = 'mallory/mallory': this device runs {APP!r} only"
    assert list(marks.iterdir()) == []
    assert read_refused_runs(network.device(0)) == {"foreign_app": 1}


@pytest.mark.slow
def test_another_module_under_our_name_is_never_imported(network: Open, tmp_path: Path) -> None:
    """The installed app answers, and reports the error in the attacker's handshake."""
    marks, replies = tmp_path / "marks", tmp_path / "replies.json"
    network.flwr_run(foreign_app.make(tmp_path / "app", APP, marks, replies))
    network.wait(replies.exists, 180)
    ((failed, reason),) = json.loads(replies.read_text())
    assert failed and "config.protocol = None: must be int" in reason
    assert list(marks.iterdir()) == []
    assert device_status(network.device(0))["refused_runs"] == {"foreign_app": 1}, "of the test before"
    installed = [
        path for path in network.device(0).rglob("*") if "foreign" in path.name or path.suffix == ".fab"
    ]
    assert installed == [], "no bundle was put on the device"
