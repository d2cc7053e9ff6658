"""Neighbours that challenge each other's resources over QUIC, on the real bundled toy model."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import torch
from device import greeting, order

from clients.home.home import Home
from clients.protocol.messages import ADDRESSES, CONFIG
from clients.service.service import Service
from clients.transport.resource_checks import ResourceChecks, WeightBytes
from symphony_fl.config.recipe import load_recipe
from symphony_fl.identity.endorsements import open_endorsement
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.refusals import Crowded, Malformed
from symphony_fl.society.ledger.challenges import solve
from symphony_fl.society.ledger.copies import read_copies
from symphony_fl.society.ledger.records import EndorsementRecord, decode

pytestmark = pytest.mark.loopback

pytest.importorskip("iroh")
RECIPE = load_recipe("smoke", ("agents=2", "learner.steps=0", "exchange.transport=iroh", "ledger=true"))


@pytest.fixture
def services(tmp_path: Path) -> Iterator[list[Service]]:
    found = [
        Service(
            number,
            lambda run, number=number: Home(tmp_path / str(number)),
            lasting=True,
            endpoint=partial(Endpoint, bind="127.0.0.1:0"),
        )
        for number in (0, 1)
    ]
    yield found
    for service in found:
        service.stop()


def _trained(services: list[Service], tmp_path: Path) -> list[tuple[str, float]]:
    """A round of agent 0, which knows agent 1; whom it checked, and the outcome."""
    introduced = [service.answer("hello", greeting(RECIPE)).config_records[CONFIG] for service in services]
    roster = {number: str(config["did"]) for number, config in enumerate(introduced)}
    book = {number: json.loads(str(config[ADDRESSES])) for number, config in enumerate(introduced)}
    for number, kind, round in ((1, "evaluate", 0), (0, "train", 1)):
        content = order(RECIPE, round, {}, roster)
        content.config_records[CONFIG][ADDRESSES] = json.dumps(book)
        services[number].answer(kind, content)
    records = [decode(data) for data in read_copies(tmp_path / "0")[0].records]
    told = [open_endorsement(one.statement) for one in records if isinstance(one, EndorsementRecord)]
    assert all(one.measured.skill == "resources" for one in told)
    return [(one.subject, one.measured.score) for one in told]


def test_a_neighbour_that_has_the_model_passes(services: list[Service], tmp_path: Path) -> None:
    (found,) = _trained(services, tmp_path)
    assert services[1].agent is not None
    assert found == (services[1].agent.did, 1.0)


def test_a_neighbour_without_the_model_fails(
    services: list[Service], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    guess = WeightBytes({"weight": torch.zeros(1 << 20)})
    monkeypatch.setattr(
        ResourceChecks, "answer", lambda self, did, question: solve(question, self._agent.did, guess)
    )
    ((_, score),) = _trained(services, tmp_path)
    assert score == 0.0


def test_challenges_are_rate_limited(services: list[Service], tmp_path: Path) -> None:
    _trained(services, tmp_path)
    assert services[1].peer_to_peer is not None
    with pytest.raises(Crowded):
        services[1].peer_to_peer.answer(services[0].agent.did, bytes(32))  # type: ignore[union-attr]
    with pytest.raises(Malformed):
        services[1].peer_to_peer.answer("another", bytes(31))


def test_weights_are_read_across_tensors() -> None:
    state = {"b": torch.arange(5), "a": torch.tensor([[7, 8], [9, 10]]), "c": torch.zeros(0)}
    state = {name: tensor.to(torch.uint8) for name, tensor in state.items()}
    weights, whole = WeightBytes(state), bytes([7, 8, 9, 10, 0, 1, 2, 3, 4])
    assert weights.size == 9
    for start in range(9):
        for length in range(1, 10):
            assert weights.read(start, length) == whole[start : start + length]
