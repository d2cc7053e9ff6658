"""The ServerApp with real agent processes, which exchange updates over QUIC on loopback."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from device import health
from devices_on_grid import Devices
from mlflow import MlflowClient

from strategies import autonomous, server_app
from strategies.autonomy import poller
from strategies.autonomy.collector import Collector
from symphony_fl.cli.devices import _accept_invitation, _read_number
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.stop_order import ACTIVE_RUN
from symphony_fl.launch.autonomous_state import read_autonomous_state
from symphony_fl.launch.run_directory import load_resumed_recipe, prepare_folder
from symphony_fl.metrics.history import History

pytest.importorskip("iroh")
pytestmark = [pytest.mark.slow, pytest.mark.loopback]
SMALL = (
    "strategy.peer_timeout=6 learner.steps=1 learner.samples=4 tasks.held_out=2 tracking.plots=false".split()
)


@pytest.fixture
def devices(tmp_path, monkeypatch):
    monkeypatch.setattr(poller, "SYNC_SECONDS", 0.5)
    monkeypatch.setattr(autonomous, "RECONNECT_SECONDS", 2.0)
    with closing(Devices(tmp_path, 2)) as devices:
        yield devices


def serve(devices, recipe):
    folder = devices.folder / "run"
    prepare_folder(recipe, folder)
    with devices.loop.working() as grid:
        server_app.run_rounds(grid, server_app.Run(recipe, "run", folder))
    return json.loads((folder / "result.json").read_text())


def interrupt_after_first_report(devices, recipe):
    store = Collector.store

    def store_and_exit(self, agent, texts):
        store(self, agent, texts)
        if texts:
            raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(Collector, "store", store_and_exit)
        serve(devices, recipe)


@pytest.mark.integration
def test_resume_completes_the_history_and_extends_without_a_dead_device(devices, uri):
    folder = devices.folder / "run"
    recipe = load_recipe("autonomous", [*SMALL, "agents=2", "rounds=3", f"tracking.uri={uri}"])
    interrupt_after_first_report(devices, recipe)
    result = serve(devices, recipe)
    assert (result["rounds"], result["ended_by"], result["missing_agents"]) == (3, "rounds", [])
    assert result["adapter_digests"]["0"] == result["adapter_digests"]["1"]
    assert result["bytes_sent_per_agent"] == result["bytes_received_per_agent"] > 0
    devices.loop.leave(1)
    devices.kill(1)
    result = serve(devices, load_resumed_recipe(folder, ["rounds=4"]))
    assert (result["rounds"], result["missing_agents"]) == (4, [1])
    runs = json.loads((folder / "tracking.json").read_text())["state"]["runs"]
    steps = {
        name: sorted(point.step for point in MlflowClient(uri).get_metric_history(run, "reward/local"))
        for name, run in runs.items()
    }
    assert steps == {"parent": [1, 2, 3, 4], "0": [1, 2, 3, 4], "1": [1, 2, 3]}
    assert len(list(History(folder / "history.jsonl").events("train"))) == 7


def test_token_for_one_device_stops_all(devices, uri, capsys):
    folder, device = devices.folder / "run", str(devices.device(0))
    recipe = load_recipe(
        "autonomous", [*SMALL, "agents=2", "strategy.open_ended=true", f"tracking.uri={uri}"]
    )
    interrupt_after_first_report(devices, recipe)
    assert main(["stop", str(folder)]) == 0
    token = capsys.readouterr().out.split()[-1]
    (folder / "stop.order").unlink()  # so that only gossip can spread it
    assert main(["stop", "--device", device, "--token", token[:-2]]) == 2
    assert main(["stop", "--device", device, "--token", token]) == 0
    result = serve(devices, recipe)
    assert (result["ended_by"], result["missing_agents"], result["states_agree"]) == ("stop", [], True)
    assert main(["status", "--device", device]) == 0
    shown = " ".join(capsys.readouterr().out.split())
    assert "finished (ended by stop)" in shown and "paused no" in shown and "peer 1" in shown
    assert main(["export", "--device", device, "--to", str(devices.folder / "adapter")]) == 0


def test_devices_sum_their_updates_along_the_tree(tmp_path, uri):
    tree = "exchange.rule=tree exchange.selection=cyclic exchange.selection.density=0.5 exchange.robust=none"
    recipe = load_recipe("autonomous", [*SMALL, *tree.split(), "agents=3", "rounds=3", f"tracking.uri={uri}"])
    with closing(Devices(tmp_path, 3)) as devices:
        result = serve(devices, recipe)
    assert (result["rounds"], result["states_agree"], result["refused"]) == (3, True, {})
    first = {event.adapter for event in History(tmp_path / "run" / "history.jsonl").events("evaluate", 0)}
    (last,) = set(result["adapter_digests"].values())
    assert last not in first


@pytest.mark.integration
def test_the_server_follows_joins_and_a_revocation(devices, uri, capsys):
    def call(*words):
        assert main(list(map(str, words))) == 0
        return capsys.readouterr().out

    def wait_for(condition):
        while not ((state := read_autonomous_state(folder)) and condition(state.agents)):
            assert not served.done(), served.result()
            time.sleep(0.2)

    folder = devices.folder / "run"
    options = [
        "agents=2",
        "guests.most=1",
        "strategy.open_ended=true",
        "strategy.seconds=600",
        f"tracking.uri={uri}",
    ]
    with ThreadPoolExecutor(1) as pool:
        served = pool.submit(serve, devices, load_recipe("autonomous", [*SMALL, *options]))
        try:
            wait_for(lambda agents: agents[0].round)
            for number in (2, 5):  # the recipe reserves a place for the first
                devices.start(number)
                devices.loop.join(number)
            wait_for(lambda agents: 2 in agents and agents[2].round)
            assert "no place for number 5" in health(devices.device(5))["notice"]
            _accept_invitation(devices.device(5), call("invite", "--number", 5, "--run", folder))
            assert _read_number(devices.device(5)) == 5  # the default of `up --no-server`
            wait_for(lambda agents: 5 in agents and agents[5].round)
            call("revoke", 1, "--run", folder)
            wait_for(lambda agents: agents[1].phase == "revoked")
        finally:
            call("stop", folder)
        result = served.result()
    assert (result["revoked_agents"], result["missing_agents"], result["states_agree"]) == ([1], [], True)
    assert (
        sorted(result["adapter_digests"]) == ["0", "2", "5"]
        and len(set(result["adapter_digests"].values())) == 1
    )
    assert "revoked from round" in call("devices", "--run", folder)
    assert health(devices.device(1))["autonomous"]["ended_by"] == "revoked"

    # Devices answer requests after the run has ended, so a revocation must still reach them.
    (devices.folder / ACTIVE_RUN).write_text(str(folder))
    assert "--token" in call("revoke", 2, "--network", devices.folder)
    assert "revocation signed" in call("devices", "--run", folder)
