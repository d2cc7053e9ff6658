"""Agent processes over QUIC on loopback. The test plays the server."""

import json
import signal
import time
from contextlib import ExitStack

import pytest
from device import RUN, fork_agent, greeting, health
from flwr.app import ConfigRecord, RecordDict

from clients.protocol.autonomy import CONFIRMED, FINAL, LAUNCH, OPERATOR, REPORTS, SYNC
from clients.protocol.messages import ADDRESSES, CONFIG, MAIL, OUTBOX, pack_envelopes, unpack_envelopes
from clients.transport.agent_client import call_agent
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge.control import update_control
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.edge.stop_order import deliver_stop
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import seal_stop
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.requests.payload import Question
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.private import EdgeError

pytestmark = pytest.mark.loopback

pytest.importorskip("iroh")
ROUNDS = 6
SMALL = f"agents=3 rounds={ROUNDS} strategy.peer_timeout=6 learner.steps=1 learner.samples=4 tasks.held_out=2".split()


@pytest.fixture
def start(tmp_path):
    with ExitStack() as stack:

        def start_device(number):
            process = fork_agent(tmp_path / str(number), number, "--direct", "127.0.0.1:0")
            stack.callback(process.wait)
            stack.callback(process.kill)
            return process

        yield start_device


def call(folder, number, kind, config, mail=None):
    content = RecordDict({CONFIG: ConfigRecord({"run": RUN, **config}), MAIL: pack_envelopes(mail or {})})
    return call_agent(folder / str(number) / "agent.sock", kind, content)


def launch(folder, *overrides, with_addresses=True):
    recipe = load_recipe("autonomous", [*SMALL, *overrides])
    hellos = [call_agent(folder / str(n) / "agent.sock", "hello", greeting(recipe))[CONFIG] for n in range(3)]
    config = {
        "digest": recipe.digest,
        "roster": json.dumps({hello["agent"]: hello["did"] for hello in hellos}),
        OPERATOR: did_from_public_key(public_key_of(bytes(32))),
    }
    if with_addresses:
        config[ADDRESSES] = json.dumps({hello["agent"]: json.loads(hello[ADDRESSES]) for hello in hellos})
    for number in range(3):
        call(folder, number, LAUNCH, config)


def wait_for(folder, condition, meanwhile=lambda: None, devices=3):
    """Wait for the condition. Each planned round has its own deadline, so a slow run passes and a stall fails."""
    deadlines = {}
    while True:
        states = [health(folder / str(number)).get("autonomous") for number in range(devices)]
        if all(states) and condition(states):
            return
        round = max((state["round"] for state in states if state), default=0)
        deadline = deadlines.setdefault(min(round, ROUNDS), time.monotonic() + 300)
        assert time.monotonic() < deadline, (states, (folder / "0" / "agent.log").read_text()[-2000:])
        meanwhile()
        time.sleep(0.1)


def are_finished(states):
    return {(state["phase"], state["state"]) for state in states} == {("finished", states[0]["state"])}


@pytest.mark.integration
def test_restarted_device_rejoins_without_the_server(tmp_path, start):
    processes = [start(number) for number in range(3)]
    launch(tmp_path, "ledger=true", "requests=true", "selfplay.share=2", "strategy.peer_timeout=30")
    wait_for(tmp_path, lambda states: states[1]["round"] >= 2)
    processes[1].kill()
    processes[1].wait()
    start(1)
    wait_for(tmp_path, are_finished)
    replies = [call(tmp_path, number, SYNC, {CONFIRMED: 0})[CONFIG] for number in range(3)]
    assert len({json.loads(reply[FINAL])["adapter"] for reply in replies}) == 1
    for number, reply in enumerate(replies):
        reports = [json.loads(text) for text in reply[REPORTS]]
        assert [report["round"] for report in reports if report["kind"] == "train"] == [1, 2, 3, 4, 5, 6]
        assert health(tmp_path / str(number))["errors"] == 0
    assert "received/tasks" in "".join(text for reply in replies for text in reply[REPORTS])
    assert not call(tmp_path, 0, SYNC, {CONFIRMED: 12})[CONFIG][REPORTS]


@pytest.mark.integration
def test_devices_without_addresses_meet_through_the_mailbox(tmp_path, start):
    def carry_mail(number=None, mail=None):
        for sender in range(3) if number is None else [number]:
            outbox = unpack_envelopes(call(tmp_path, sender, SYNC, {CONFIRMED: 0}, mail), OUTBOX)
            for label, data in outbox.items():
                assert run not in data  # which every packet holds in plain text
                carry_mail(int(label.partition(">")[2]), {label: data})

    run = hash_run(RUN, load_recipe("autonomous", SMALL).identity)
    for number in range(3):
        start(number)
    launch(tmp_path, "rounds=2", with_addresses=False)
    wait_for(tmp_path, are_finished, carry_mail)
    wait_for(tmp_path, lambda states: all(peer["route"] == "direct" for peer in states[0]["peers"].values()))


@pytest.mark.integration
def test_owner_pauses_stops_and_continues_alone(tmp_path, start):
    for number in range(3):
        start(number)
    paused, alone = tmp_path / "0", tmp_path / "1"
    options = ["strategy.open_ended=true", "ledger=true", "requests=true", "tasks.evaluate_every=1"]
    run = hash_run(RUN, load_recipe("autonomous", [*SMALL, *options]).identity)
    with pytest.raises(EdgeError, match="not in an autonomous run"):
        deliver_stop(paused, seal_stop(bytes(32), run).hex())
    update_control(alone, self_play=True, cpu_share=0.5)
    launch(tmp_path, *options)
    wait_for(tmp_path, lambda states: states[0]["round"] >= 2 and health(paused)["society"].get("neighbours"))
    update_control(paused, paused=True)
    wait_for(tmp_path, lambda states: states[0]["phase"] == "paused")
    round = health(paused)["autonomous"]["round"]
    wait_for(tmp_path, lambda states: states[1]["round"] >= round + 2)
    assert DeviceSociety(paused).ask(Requirements(("reverse",)), Question("reverse", "abc").to_bytes(), 60.0)
    assert not (alone / "self-play").exists()

    with pytest.raises(EdgeError, match="rejected the token"):
        deliver_stop(paused, seal_stop(bytes([1] * 32), run).hex())
    deliver_stop(paused, seal_stop(bytes(32), run).hex())
    wait_for(tmp_path, lambda states: are_finished(states[1:]) and states[0]["state"] == states[1]["state"])
    assert health(paused)["autonomous"]["round"] == round
    wait_for(tmp_path, lambda _: health(alone)["control"].get("self_play_rounds"))
    update_control(paused, paused=False)
    wait_for(tmp_path, are_finished)
    assert [health(tmp_path / str(number))["errors"] for number in range(3)] == [0, 0, 0]


@pytest.mark.slow
def test_a_throttled_device_is_awaited_and_one_that_wakes_after_the_end_changes_nothing(tmp_path, start):
    def read_final(number):
        return json.loads(call(tmp_path, number, SYNC, {CONFIRMED: 0})[CONFIG][FINAL])["adapter"]

    processes = [start(number) for number in range(3)]
    update_control(tmp_path / "1", cpu_share=0.1)
    launch(tmp_path, "learner.steps=4", "strategy.max_wait=1")
    wait_for(tmp_path, lambda states: min(state["round"] for state in states) >= 1)
    update_control(tmp_path / "2", paused=True)
    wait_for(
        tmp_path, lambda states: states[2]["phase"] == "paused" and states[0]["round"] > states[2]["round"]
    )
    processes[2].send_signal(signal.SIGSTOP)
    wait_for(tmp_path, are_finished, devices=2)
    adapter = read_final(0)
    update_control(tmp_path / "2", paused=False)
    processes[2].send_signal(signal.SIGCONT)
    wait_for(tmp_path, are_finished)
    assert {read_final(number) for number in range(3)} == {adapter}
    members = health(tmp_path / "2")["autonomous"]["summary"]["members"]
    assert members["1"]["trained"] == 6 and members["2"]["missed"]
