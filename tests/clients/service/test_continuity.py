"""A device whose data changes, that builds on earlier runs, and that fails."""

import errno
import shutil

import numpy as np
import pytest
from device import RUN, greeting
from scheduled_device import SMALL, Device

from clients.agents.earlier_runs import GAIN, take_gain
from clients.home.home import Home
from clients.protocol.messages import CONFIG
from clients.protocol.report import AgentError
from symphony_fl.build.components import install_sources
from symphony_fl.build.local_data import set_bindings
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.recipe import load_recipe
from symphony_fl.edge import problems
from symphony_fl.edge.control import update_control
from symphony_fl.edge.notices import Notices
from symphony_fl.edge.status import device_lines
from symphony_fl.learning.skills import SKILLS
from symphony_fl.storage.best_adapter import LAST_ADAPTER

pytestmark = pytest.mark.loopback
PRIVATE = [
    *"rounds=9 selfplay=none tasks.skills=[mine]".split(),
    "tasks.rows=[{name: mine, source: /elsewhere.csv}]",
]
ROWS = "prompt,answer\n" + "".join(f"<reverse>{a}{b}=,{b}{a}\n" for a in "abcdefg" for b in "hijklm")


@pytest.fixture
def start(tmp_path):
    devices = []

    def start_device(name="device", bindings=None):
        set_bindings(bindings or Bindings())
        devices.append(Device(tmp_path / name, Allowed(bindings=bindings or Bindings())))
        return devices[-1]

    yield start_device
    set_bindings(Bindings())
    SKILLS.pop("mine", None)
    for device in devices:
        device.scheduler.close()


def count_rows(device):
    install_sources(device.service.agent.recipe)
    return len(SKILLS["mine"].tasks)


@pytest.mark.parametrize(
    "bad",
    ["", "other,columns\n1,2\n", ROWS + "<reverse>xy=,yx\n", None],
    ids=["empty", "columns", "untokenizable", "deleted"],
)
def test_a_bad_change_of_the_data_keeps_the_last_good_rows(start, tmp_path, caplog, bad):
    file = tmp_path / "rows.csv"
    file.write_text(ROWS)
    bindings = Bindings(data={"mine": str(file)})
    device = start(bindings=bindings).greet(*PRIVATE)
    device.ask("train", 1)
    file.write_text(ROWS + "<reverse>ba=,ab\n")
    device.ask("train", 2)
    assert count_rows(device) == 43 and "problem" not in device.describe()

    file.unlink() if bad is None else file.write_text(bad)
    device.ask("train", 3)
    assert count_rows(device) == 43 and device.describe()["problem"] == problems.STALE_DATA
    assert f"{file} changed, but the last good rows stay in use" in caplog.text
    device.scheduler.close()
    device = start(bindings=bindings).greet(*PRIVATE)
    device.ask("train", 4)
    assert count_rows(device) == 43 and device.describe()["problem"] == problems.STALE_DATA

    file.write_text(ROWS)
    device.ask("train", 5)
    assert count_rows(device) == 42 and "problem" not in device.describe()
    assert len(list((device.folder / "data").rglob("rows.csv"))) == 1


def test_a_file_too_large_to_copy_clears_the_warning_about_a_bad_change(start, tmp_path, monkeypatch):
    monkeypatch.setattr("clients.service.checked_data.MAX_COPY_BYTES", len(ROWS))
    file = tmp_path / "rows.csv"
    file.write_text(ROWS)
    device = start(bindings=Bindings(data={"mine": str(file)})).greet(*PRIVATE)
    device.ask("train", 1)
    file.write_text("")
    device.ask("train", 2)
    assert device.describe()["problem"] == problems.STALE_DATA
    file.write_text(ROWS + "<reverse>ba=,ab\n")
    device.ask("train", 3)
    assert count_rows(device) == 43 and "problem" not in device.describe()


def test_a_run_starts_from_the_adapter_of_an_earlier_one(start):
    device, newcomer = start().greet(), start("newcomer")
    device.complete_round()
    trained = device.service.agent.state.adapter
    device.greet(f"adapter.start=run:{RUN}", run="next")
    np.testing.assert_array_equal(device.service.agent.initial, trained)
    hello = greeting(load_recipe("smoke", [*SMALL, f"adapter.start=run:{RUN}"]), "next")
    assert newcomer.service.answer("hello", hello)[CONFIG]["start"] == ""
    with pytest.raises(AgentError, match=r"had adapter\.alpha"):
        recipe = load_recipe("smoke", [*SMALL, f"adapter.start=run:{RUN}", "adapter.alpha=3"])
        device.service.answer("hello", greeting(recipe, "third"))


def test_a_run_continues_from_the_last_adapter_instead_of_the_devices_best(start):
    device = start().greet()
    device.complete_round()
    agent = device.service.agent
    last, folder = agent.state.adapter.copy(), agent.home.folder
    shutil.copytree(folder / "adapter", folder / LAST_ADAPTER)
    (folder / "adapter" / "adapter_model.safetensors").unlink()
    device.greet(f"adapter.start=run:{RUN}", run="next")
    np.testing.assert_array_equal(device.service.agent.initial, last)


def test_an_isolated_runs_adapter_stays_on_the_device(start):
    device = start().greet("strategy=isolated")
    device.complete_round()
    with pytest.raises(AgentError, match="was isolated"):
        device.service.answer(
            "hello", greeting(load_recipe("smoke", [*SMALL, f"adapter.start=run:{RUN}"]), "next")
        )


@pytest.mark.parametrize("scores", [(0.5, 0.5), (0.5, 0.4)], ids=["kept", "fell"])
def test_idle_self_play_enters_the_next_update_once_unless_the_score_fell(start, monkeypatch, scores):
    device = start().greet()
    device.complete_round()
    remaining = list(scores)
    with monkeypatch.context() as patch:
        patch.setattr(
            "clients.agents.agent.feedback_figures", lambda *_: {"validation/score": remaining.pop(0)}
        )
        update_control(device.folder, self_play=True)
        device.run(3)
    update_control(device.folder, self_play=False)
    has_gain = scores[1] >= scores[0]
    assert bool(list(device.folder.glob(f"self-play/*/{GAIN}"))) == has_gain
    device.greet(f"adapter.start=run:{RUN}", "rounds=2", run="next")
    device.ask("train", 1)
    device.ask("train", 2)
    reports = device.service.agent.state.reports
    assert ["idle_gain" in reports[round]["metrics"] for round in (1, 2)] == [has_gain, False]
    assert take_gain(device.folder, ["another", RUN], {}) is None


def test_a_change_waits_for_disk_space(start, tmp_path, monkeypatch):
    file = tmp_path / "rows.csv"
    file.write_text(ROWS)
    device = start(bindings=Bindings(data={"mine": str(file)})).greet(*PRIVATE)
    device.ask("train", 1)
    file.write_text(ROWS + "<reverse>ba=,ab\n")
    with monkeypatch.context() as patch:
        patch.setattr("clients.service.checked_data.SPARE_BYTES", 1 << 62)
        device.ask("train", 2)
    assert count_rows(device) == 42 and device.describe()["problem"] == problems.DISK
    device.ask("train", 3)
    assert count_rows(device) == 43 and "problem" not in device.describe()


def test_a_full_disk_is_reported_without_its_path_until_a_round_succeeds(start, monkeypatch, tmp_path):
    def fail(*arguments):
        raise OSError(errno.ENOSPC, "No space left on device", "/private/path")

    device, lines = start().launch(), []
    notices = Notices(device.describe, tmp_path / "agent.log", lines.append)
    with monkeypatch.context() as patch:
        patch.setattr(Home, "commit", fail)
        device.scheduler.run_next()
    for _ in range(2):
        notices.report(device.describe())
    assert problems.DISK in device_lines(device.describe()) and "/private" not in str(device.describe())
    device.now += 100
    device.scheduler.run_next()
    device.service.autonomous.loop.quorum = 1
    device.scheduler.run_next()
    notices.report(device.describe())
    assert lines.count(f"warning: the disk is full; see {tmp_path / 'agent.log'}") == 1
    assert "the device works again" in lines and any("UPnP" in line for line in lines)
