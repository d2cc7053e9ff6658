"""`symphony control` and its file."""

import pytest

from symphony_fl.cli.main import main
from symphony_fl.edge.control import CONTROL_FILE, Control, read_control
from symphony_fl.edge.keys import identity


@pytest.fixture
def control(tmp_path):
    identity(tmp_path)
    return lambda *options: main(["control", "--device", str(tmp_path), *options])


def test_settings_change_independently(control, tmp_path, capsys):
    assert control("--pause", "--cpu-share", "0.5") == control("--self-play") == control() == 0
    assert capsys.readouterr().out.endswith("training paused, CPU share 0.5, self-play between runs on\n")
    assert control("--resume", "--no-self-play") == 0
    assert read_control(tmp_path) == Control(cpu_share=0.5)


@pytest.mark.parametrize("share", ["0", "50", "nan", "half"])
def test_invalid_share_changes_nothing(control, tmp_path, capsys, share):
    assert control("--pause", "--cpu-share", share) == 2
    assert "--cpu-share" in capsys.readouterr().err and read_control(tmp_path) == Control()


@pytest.mark.parametrize(
    ("text", "message"),
    [("{", "Invalid JSON"), ('{"version": 2}', "upgrade"), ('{"cpu_share": 0}', "cpu_share")],
)
def test_unreadable_file_is_reported_and_kept(control, tmp_path, capsys, text, message):
    (tmp_path / CONTROL_FILE).write_text(text)
    assert control("--resume") == 2
    assert message in capsys.readouterr().err and (tmp_path / CONTROL_FILE).read_text() == text


def test_other_directories_are_rejected(tmp_path, capsys):
    assert main(["control", "--pause", "--device", str(tmp_path)]) == 2
    assert "not a device directory" in capsys.readouterr().err
