"""A device persists its request state safely when several programs send requests at once."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from clients.transport.request_service import RequestService
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.offers.settlements import Settlements


def test_answers_may_be_rewarded_at_the_same_time(tmp_path: Path) -> None:
    bid = SimpleNamespace(provider="did:key:other", terms=Terms(1.0, 1.0, 0.0, 1.0, 1.0))

    class Node:
        def reward(self, result: Any, value: float) -> Any:
            return bid

        def call(self, step: Callable[[], Any]) -> Any:
            return step()

    service = object.__new__(RequestService)
    service.__dict__ |= {
        "_node": Node(),
        "_router": SimpleNamespace(state=lambda: {"learnt": [0.5] * 1000}),
        "_path": tmp_path / "router.json",
        "_settlement_lock": threading.Lock(),
        "_settlements": Settlements("answers"),
        "_settlements_path": tmp_path / "settlements.json",
    }
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: service.reward(None, 1.0), range(64)))  # type: ignore[arg-type]
    assert json.loads((tmp_path / "settlements.json").read_text())["credits"] == {
        "did:key:other": [64.0, 64.0]
    }
