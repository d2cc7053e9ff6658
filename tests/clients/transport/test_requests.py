"""Devices that answer each other's requests after a run: real agent processes, the real bundled toy model."""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path

import pytest
from device import health
from devices_on_grid import Devices
from empty_store import empty_store

from symphony_fl.build.checks import check_recipe
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.requests.payload import Question, read_answer
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.private import EdgeError

pytestmark = pytest.mark.loopback

AGENTS = 3
OPTIONS = (
    "rounds=1",
    "tasks.evaluate_every=1",
    "exchange.transport=iroh",
    "ledger=true",
    "requests=true",
    "offers=answers",
)


def _until_all_are_there(device: Path) -> None:
    """Agents register after their evaluation, and look up their peers every few seconds."""
    end = time.monotonic() + 60
    while health(device)["society"] != {"registered": 1, "neighbours": 2, "registry": 3}:
        assert time.monotonic() < end, health(device)
        time.sleep(0.2)


@pytest.mark.slow
def test_a_request_is_answered_by_another_devices_adapter(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pytest.importorskip("iroh")
    devices = Devices(tmp_path, AGENTS)
    try:
        asker = DeviceSociety(devices.device(0))
        with pytest.raises(EdgeError, match="not in a run that serves requests"):
            asker.ask(Requirements(("reverse",)), b"?", 5.0)
        recipe = check_recipe(load_recipe("smoke", OPTIONS))
        digests = devices.play(recipe, empty_store(tmp_path), "run").summary(AGENTS)["adapter_digests"]
        _until_all_are_there(devices.device(0))
        question = Question("reverse", "abc")
        (result,) = asker.ask(Requirements(("reverse",)), question.to_bytes(), 30.0)
        text, confidence = read_answer(result.payload)
        assert text and 0 < confidence <= 1
        assert result.adapter.hex() in digests.values(), "of a whole round"
        asker.reward(result, 1.0)
        with pytest.raises(EdgeError, match="KeyError"):
            asker.reward(result, 1.0)
        assert main(["ask", "reverse abcd", "--device", str(devices.device(1)), "--learn"]) == 0
        with closing(FeedbackStore(devices.device(1) / FILE)) as store:
            assert {record.provenance.domain for record in store} == {"reverse"}
        assert "1. reverse 'abcd' -> " in capsys.readouterr().out
        assert asker.ask(Requirements(("sing",)), b"?", 5.0) == ()
        with pytest.raises(EdgeError, match="payload"):
            asker.ask(Requirements(("reverse",)), bytes(1 << 20), 5.0)
        devices.play(
            recipe, empty_store(tmp_path), "again"
        )  # puts on record what the answer is credited with
        capsys.readouterr()
        assert main(["ledger", "show", str(devices.device(0))]) == 0
        assert "contributed 1" in capsys.readouterr().out
    finally:
        devices.close()


def test_requests_need_ledgers_and_direct_connections() -> None:
    for lacking in OPTIONS[2:4]:
        with pytest.raises(RecipeError, match="requests = true"):
            check_recipe(load_recipe("smoke", [option for option in OPTIONS if option != lacking]))
