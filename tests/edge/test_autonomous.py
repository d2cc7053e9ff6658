"""Autonomous runs on a real SuperLink and SuperNodes, with the server killed after round 2."""

import math

import pytest
from autonomous_network import AutonomousNetwork, can_partition

from examples import THOROUGH
from symphony_fl.edge.stop_order import issue_stop

pytest.importorskip("iroh")
pytestmark = [pytest.mark.slow, pytest.mark.loopback]
SMALL = "learner.steps=2 tasks.held_out=4 tasks.evaluate_every=10 strategy.peer_timeout=8".split()


def read_logged_rounds(result, agent):
    from mlflow import MlflowClient

    client = MlflowClient(result["mlflow_uri"])
    experiment = client.get_run(result["mlflow_run"]).info.experiment_id
    query = f"tags.mlflow.parentRunId = '{result['mlflow_run']}' and tags.agent = '{agent}'"
    (run,) = client.search_runs([experiment], query)
    return sorted(metric.step for metric in client.get_metric_history(run.info.run_id, "reward/local"))


@pytest.mark.integration
def test_devices_finish_without_the_server(tmp_path):
    agents = 4 if THOROUGH else 3  # each takes several processes
    with AutonomousNetwork(tmp_path, agents) as network:
        network.start_run("run", "autonomous", "rounds=12", f"agents={agents}", *SMALL)
        network.kill_server()
        network.wait_until_finished()
        assert len(network.read_adapters()) == 1 and network.read_progress(0)["backlog"] > 0
        export = ("export", "--device", str(network.device(0)), "--to", str(tmp_path / "exported"))
        assert network.symphony("export", *export).wait(600) == 0, network.said()
        result = network.restart_server()
    assert result["status"] == "completed" and len(set(result["adapter_digests"].values())) == 1
    assert [read_logged_rounds(result, agent) for agent in range(agents)] == [list(range(1, 13))] * agents


def test_a_joiner_teaches_its_skill_and_a_revoked_device_is_left_out(tmp_path):
    with AutonomousNetwork(tmp_path, agents=3) as network:
        outcome = network.change_members(join_after=6, revoke_after=16, rounds=30)
    assert outcome["distinct_adapters"] == 1 and outcome["revoked_agents"] == [2]
    assert outcome["last_update_of_revoked"] < outcome["revoked"]
    assert outcome["fourth_skill"][2] > outcome["fourth_skill"][1] + 0.2


def test_survivors_agree_after_a_reboot_a_partition_and_a_loss(tmp_path):
    if not can_partition():
        pytest.skip("needs root and iproute2")
    with AutonomousNetwork(tmp_path, isolated=True) as network:
        network.start_run("run", "autonomous", "strategy.open_ended=true", *SMALL)
        network.kill_server()
        last = network.inject_faults(math.inf) + 2
        network.wait_for_round(last)
        stop = ("stop", "--device", str(network.device(1)), "--token", issue_stop(network.run))
        assert network.symphony("stop", *stop).wait(600) == 0, network.said()
        network.wait_until_finished()
        assert len(network.read_adapters()) == 1
        result = network.restart_server()
    assert (result["status"], result["ended_by"], result["missing_agents"]) == ("completed", "stop", [3])
    for agent in range(3):
        rounds = read_logged_rounds(result, agent)
        assert rounds[-1] >= last and len(rounds) == len(set(rounds))
