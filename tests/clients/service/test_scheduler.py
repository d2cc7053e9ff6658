"""The owner's settings and request priority, with a real agent and a simulated clock."""

import weakref
from types import SimpleNamespace

import pytest
from device import RUN, greeting
from scheduled_device import SMALL, WEIGHTS, Device

from clients.agents.answering import RequestAnswering
from clients.service.scheduler import QUIET_SECONDS, RELEASE_SECONDS, Scheduler
from clients.service.self_play import MAX_RESULTS
from symphony_fl.build.learners import recipe_policy
from symphony_fl.cli.main import main
from symphony_fl.edge.control import CONTROL_FILE, update_control
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model import adapters, base_model
from symphony_fl.requests.payload import Question

pytestmark = pytest.mark.loopback


@pytest.fixture
def start(tmp_path):
    devices = []

    def start_device(name="device"):
        devices.append(Device(tmp_path / name))
        return devices[-1]

    yield start_device
    for device in devices:
        device.scheduler.close()


def read_files(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    ("recipe", "options"),
    [
        ("smoke", ["learner.inner_epochs=2"]),
        ("default", []),
        pytest.param("smoke", ["learner=trl", *SMALL], marks=pytest.mark.slow, id="trl"),
    ],
)
def test_requests_between_steps_leave_training_bit_identical(start, monkeypatch, recipe, options):
    quiet, asked = (start(name).greet("ledger=true", *options, recipe=recipe) for name in "ab")
    quiet.ask("evaluate", 0)
    expected, committed = quiet.ask("train"), asked.ask("evaluate", 0)
    agent = asked.service.agent
    answering, question = RequestAnswering(agent), Question("reverse", "abc").to_bytes()
    before, answers, in_training = answering.answer(question), [], set()

    def solve():
        in_training.add(digest(agent.policy.get()))
        answers.append(answering.answer(question))

    def submit_request():
        assert len(answers) == asked.steps - 1
        asked.scheduler._submit_request(None)

    monkeypatch.setattr(Scheduler, "society", SimpleNamespace(solve=solve, status=dict))
    asked.steps, asked.on_step = 0, submit_request
    assert asked.ask("train") == expected != committed
    assert len(answers) >= 3 and len(in_training) > 1
    assert set(answers) == {before} and before[0] and before[1].hex() == committed


def test_pause_suspends_a_round_without_alarming_the_watchdog(start):
    expected, device, seen = start("other").greet().ask("train"), start().greet(), []

    def sleep():
        seen.append((device.steps, device.describe()["busy"], device.describe()["busy_seconds"]))
        if len(seen) == 100:
            update_control(device.folder, paused=False)

    def step():
        assert device.describe()["busy_seconds"] == device.steps
        update_control(device.folder, paused=device.steps == 2)

    device.on_step, device.on_sleep = step, sleep
    assert device.ask("train") == expected
    assert seen == [(2, "paused", 0.5)] * 100


def test_cpu_share_spaces_the_steps(start):
    device, times = start().greet(), []
    update_control(device.folder, cpu_share=0.25)
    device.on_step = lambda: times.append((device.now, device.describe()["busy_seconds"]))
    device.ask("train")
    assert len(times) >= 3
    assert times[1:] == [(times[1][0] + 4 * step, step + 2) for step in range(len(times) - 1)]


def test_unreadable_settings_pause_the_device(start):
    device = start()
    (device.folder / CONTROL_FILE).write_text("{")
    control = device.describe()["control"]
    assert control["paused"] and CONTROL_FILE in control["paused_because"]


def test_paused_autonomous_round_is_repeated_exactly(start):
    pytest.importorskip("iroh")
    other, device = start("other").launch(), start().launch()
    other.run()
    loop = device.service.autonomous.loop
    loop.count({"direct/1": 7})
    device.on_step = lambda: update_control(device.folder, paused=device.steps == 3)
    device.run(3)
    assert (device.steps, loop.agent.state.round, loop.replicator.status.phase) == (3, 0, "paused")
    update_control(device.folder, paused=False)
    device.run()
    assert loop.agent.adapter_digest() == other.service.agent.adapter_digest()
    assert loop.agent.state.reports[1]["metrics"]["direct/1"] == 7


def test_self_play_is_separate_survives_restarts_and_exports(start, tmp_path):
    device = start().greet()
    device.complete_round()
    device.run(2)
    assert not (device.folder / "self-play").exists()
    before = read_files(device.folder / "homes")
    update_control(device.folder, self_play=True)
    device.run(3)
    device.scheduler.close()
    device = start()
    device.run(2)
    assert device.describe()["control"]["self_play_rounds"] == 2
    assert read_files(device.folder / "homes") == before
    export = ["export", "--device", str(device.folder), "--to"]
    assert main([*export, str(tmp_path / "run")]) == 0
    assert main([*export, str(tmp_path / "alone"), "--run", "self-play", "--last"]) == 0
    weights = before[device.folder / "homes" / RUN / "adapter" / WEIGHTS]
    assert (tmp_path / "run" / WEIGHTS).read_bytes() == weights != (tmp_path / "alone" / WEIGHTS).read_bytes()


def test_self_play_waits_for_an_active_run_and_yields_to_it(start):
    other, device = (start(name).greet("rounds=2") for name in "ab")
    other.complete_round()
    update_control(device.folder, self_play=True)
    device.complete_round()
    device.run(2)
    assert not (device.folder / "self-play").exists()
    device.now += QUIET_SECONDS
    device.run()
    device.steps = 0
    device.on_step = lambda: (
        device.steps == 3 and device.submit("hello", greeting(device.service.agent.recipe))
    )
    device.run(3)
    assert (device.steps, device.describe()["control"]["self_play_rounds"]) == (3, 0)
    assert device.ask("train", 2) == other.ask("train", 2)


def test_self_play_keeps_a_bounded_number_of_results(start):
    device = start()
    update_control(device.folder, self_play=True)
    for number, recipe in enumerate(["smoke", "isolated", "async_gossip", "default"]):
        device.greet("learner.steps=1", recipe=recipe, run=f"run{number}").complete_round()
        device.run(3)
    names = sorted(path.name[:4] for path in (device.folder / "self-play").iterdir())
    assert len(names) == MAX_RESULTS and names == ["run1", "run2", "run3"]


@pytest.mark.parametrize(("rounds", "seconds"), [(1, RELEASE_SECONDS), (9, QUIET_SECONDS)])
def test_the_model_of_a_finished_run_is_freed(start, monkeypatch, rounds, seconds):
    monkeypatch.setattr(adapters, "_policies", {})
    monkeypatch.setattr(base_model, "_bases", {})
    device = start().greet(f"rounds={rounds}")
    base = weakref.ref(recipe_policy(device.service.agent.recipe).base)
    device.ask("train")
    device.now += 2 * RELEASE_SECONDS
    device.run()
    assert base() is not None, "the run still needs it"
    digest = device.ask("evaluate")
    device.now += seconds
    device.run()
    assert base() is None and device.describe()["round"] == 1
    assert device.greet(f"rounds={rounds}").service.agent.adapter_digest() == digest

    base = weakref.ref(recipe_policy(device.service.agent.recipe).base)
    device.greet("model.dtype=bfloat16", run="another")
    assert base() is None
