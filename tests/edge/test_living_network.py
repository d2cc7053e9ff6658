"""Devices that join and leave an autonomous run, as real agent processes driven by the command line."""

import time
from contextlib import ExitStack

import pytest
from device import fork_agent, health

from symphony_fl.cli.devices import _accept_invitation
from symphony_fl.cli.main import main
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.requests.payload import Question
from symphony_fl.serving.device_network import LiveRun
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.best_adapter import locate_shared_adapter

pytest.importorskip("iroh")
pytestmark = [pytest.mark.loopback, pytest.mark.integration]
SMALL = """
    strategy.open_ended=true strategy.peer_timeout=6 learner.steps=1 learner.samples=4 tasks.held_out=2 selfplay=none
    tasks.evaluate_every=2 ledger=true requests=true agents=3 guests.most=1
""".split()


@pytest.fixture
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("n")  # a socket's path is limited to 100 bytes


@pytest.fixture
def start(folder):
    with ExitStack() as stack:

        def start_device(number, invitation="", name=None):
            device = folder / str(name or number)
            if invitation:
                _accept_invitation(device, invitation)
            process = fork_agent(device, number, "--direct", "127.0.0.1:0")
            stack.callback(process.wait)
            stack.callback(process.kill)
            return process

        yield start_device


def wait_for(folder, numbers, condition):
    deadline = time.monotonic() + 600
    while True:
        reports = [health(folder / str(number)) for number in numbers]
        states = [report.get("autonomous") for report in reports]
        if all(states) and condition(states):
            return states
        assert time.monotonic() < deadline, reports
        time.sleep(0.2)


def list_available(run):
    run.renew()
    return {agent.number for agent in run.list_available()}


def test_devices_start_join_and_leave_without_a_server(folder, start, capsys):
    def call(*words):
        assert main(list(map(str, words))) == 0
        return capsys.readouterr().out

    founder, run = start(0), folder / "run"
    output = call("start", "autonomous", *SMALL, "--device", folder / "0", "--run-dir", run)
    invitations = [line.split()[-1] for line in output.splitlines() if line.startswith("symphony up")]
    for number, invitation in enumerate(invitations, start=1):
        start(number, invitation)
    wait_for(folder, range(3), lambda states: all(state["round"] >= 2 for state in states))

    founder.kill()
    late = call("invite", "--number", 3, "--run", run, "--device", folder / "1").strip()
    start(3, late)
    wait_for(folder, [3], lambda states: states[0]["round"])
    start(3, late, name="thief")
    wait_for(folder, [1], lambda _: "already used" in health(folder / "thief").get("notice", ""))
    assert sum(health(folder / n)["autonomous"]["rejected"].get("invitation replayed", 0) for n in "12")

    served = LiveRun(folder / "1", folder / "gateway")
    wait_for(folder, [1], lambda _: list_available(served) == {2, 3})
    assert 0 in {agent.number for agent in served.agents}

    start(0)
    token = call("revoke", 2, "--run", run).split()[-1]
    end = int(call("revoke", "--device", folder / "1", "--token", token).split(".")[0].split()[-1])
    members = [0, 1, 3]
    wait_for(
        folder,
        members,
        lambda states: all(s["peers"]["2"]["revoked"] == end and s["round"] > end for s in states),
    )
    assert f"revoked from round {end}" in call("devices", "--device", folder / "3")
    assert "revocation signed" in call("devices", "--run", run)
    society, skill = DeviceSociety(folder / "1"), health(folder / "2")["skills"][0]
    assert [agent[0] for agent in society.list_agents()] == members
    answers = society.ask(Requirements((skill,)), Question(skill, "abc").to_bytes(), 20.0, 4)
    assert answers and health(folder / "2")["did"] not in {answer.provider for answer in answers}

    call("stop", run, "--device", folder / "3")
    wait_for(
        folder,
        members,
        lambda states: {(s["phase"], s["state"]) for s in states} == {("finished", states[0]["state"])},
    )
    # A member exports its start instead if that scored higher, so the last adapters are compared.
    shared = [locate_shared_adapter(folder / f"{n}/homes/run", gossips=False) for n in members]
    adapters = {(one / "adapter_model.safetensors").read_bytes() for one in shared}
    assert len(adapters) == 1 and [health(folder / str(n))["errors"] for n in members] == [0, 0, 0]
