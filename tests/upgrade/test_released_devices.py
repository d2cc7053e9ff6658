"""Device directories and autonomous runs of earlier releases open and continue."""

import json

import pytest
from devices_on_grid import Devices

from clients.autonomy.assignment import read_active_run, read_assignment
from clients.autonomy.backlog import Backlog
from clients.exchange.replicated import CHECKPOINT_ARRAY
from clients.home.homes import Homes
from strategies import server_app
from symphony_fl.exchange.replication.checkpoint import Checkpoint
from symphony_fl.launch.autonomous_state import read_autonomous_state
from symphony_fl.launch.run_directory import load_resumed_recipe
from symphony_fl.storage.versions import read_result

pytestmark = pytest.mark.loopback
RELEASES = ["b85a6fcd", "0.3", "0.4", "0.5"]


@pytest.mark.parametrize("release", RELEASES)
def test_a_backlog_keeps_its_reports(unpack, release):
    backlog = Backlog(unpack(release, "backlog.sqlite"), capacity=2)
    assert backlog.count() == (2, 1)
    assert [json.loads(text)["metrics"]["reward/local"] for text in backlog.collect(0)] == [0.5, 0.75]
    assert not backlog.is_new("train", 3)


@pytest.mark.parametrize("release", RELEASES)
def test_a_device_keeps_its_assignment_and_checkpoint(unpack, release):
    root = unpack(release, "autonomous")
    home = Homes(root / "dev0").home_of(read_active_run(root / "dev0"))
    state = home.load()
    assert state.round == 8 and read_assignment(home.folder).operator.startswith("did:key:")
    assert Checkpoint.parse(state.arrays[CHECKPOINT_ARRAY].tobytes(), state.adapter.size).info.round > 0
    assert [agent.round for agent in read_autonomous_state(root / "run").agents.values()] == [8, 8, 8]


@pytest.mark.parametrize(
    "release",
    [
        pytest.param("b85a6fcd", marks=pytest.mark.integration),
        pytest.param("0.3", marks=pytest.mark.integration),
        pytest.param("0.4", marks=pytest.mark.slow),
        pytest.param("0.5", marks=pytest.mark.slow),
    ],
)
def test_an_autonomous_run_extends_on_its_devices(unpack, release, tmp_path_factory):
    short = tmp_path_factory.mktemp("a") / "n"  # a socket's path is limited to 100 bytes
    run = unpack(release, "autonomous").rename(short) / "run"
    (run / "tracking.json").write_text('{"delivered": 0, "state": {}}')
    agents, recipe = (run / "agents.json").read_text(), load_resumed_recipe(run, ["rounds=10"])
    devices = Devices(run.parent, recipe.agents)
    try:
        with devices.loop.working() as grid:
            server_app.run_rounds(grid, server_app.Run(recipe, "run", run))
    finally:
        devices.close()
    result = read_result(run)
    assert (result["status"], result["rounds"], result["refused"]) == ("completed", 10, {})
    assert len(result["adapter_digests"]) == 3 and len(set(result["adapter_digests"].values())) == 1
    assert all(agent["did"] in agents for agent in json.loads((run / "agents.json").read_text()).values())
