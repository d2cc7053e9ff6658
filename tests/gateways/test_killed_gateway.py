"""A real gateway under load rejects requests beyond its capacity, and loses nothing when it is killed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from crowd import measured


@pytest.mark.slow
def test_a_thousand_requesters_get_answers_or_are_told_when_to_come_back(tmp_path: Path) -> None:
    figures = measured(tmp_path / "run", requesters=1000, seconds=100.0, kill=False)
    (tmp_path / "figures.json").write_text(json.dumps(figures))
    assert figures["statuses"]["429"] > 0 and figures["taken"] > 0
    assert not any(status.startswith("5") for status in figures["statuses"])
    assert figures["MiB at most"] < figures["MiB before"] + 400
    assert figures["lost requests, judgements"] == (0, 0)


@pytest.mark.slow
def test_kill_9_under_load_loses_no_request_and_no_judgement(tmp_path: Path) -> None:
    figures = measured(tmp_path / "run", requesters=40, seconds=600.0, kill=True)
    (tmp_path / "figures.json").write_text(json.dumps(figures))
    assert figures["lost requests, judgements"] == (0, 0)
    assert figures["answered and judged"] == 40 and any(
        name.endswith("Error") for name in figures["statuses"]
    )
    assert not any(status.startswith("5") for status in figures["statuses"])
