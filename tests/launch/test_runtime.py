"""The choice of runtime."""

from symphony_fl.launch import runtime


def test_another_flower_release_runs_in_process_with_a_notice(monkeypatch, capsys):
    monkeypatch.setattr(runtime, "version", lambda name: "1.38.0")
    with runtime.runner(runtime.FLOWER) as run:
        assert isinstance(run.__self__, runtime.InProcess)
    assert "running in-process" in capsys.readouterr().err
