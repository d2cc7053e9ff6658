"""After a key rotation during a run, updates signed with the old key count for all agents or for none."""

from __future__ import annotations

from pathlib import Path

import pytest
from neighbourhood import Neighbourhood, lie

from symphony_fl.identity.key_file import rotate_key


def rotated(folder: Path) -> tuple[Neighbourhood, bytes, str]:
    """Four agents on a ring after three rounds, the last of them with a new key; its earlier key and did:key."""
    network = Neighbourhood(folder, "given_tasks", "agents=4", "rounds=40", "learner.prompts=1")
    network.play(3)
    before = network.open(3)
    fresh = rotate_key(folder / "3" / "key")
    network.roster[3], network.rotations = fresh.did, fresh.rotations
    return network, before.key, before.did


def states(network: Neighbourhood, *numbers: int) -> int:
    network.drain()
    return len({network.shared(number).tobytes() for number in numbers})


def test_updates_in_transit_during_a_rotation_reach_all_agents(tmp_path: Path) -> None:
    network, _, _ = rotated(tmp_path)
    for _ in range(3):
        network.play(1)
        assert [metrics["merged"] for metrics in network.metrics] == [3] * 4
    assert states(network, 0, 1, 2, 3) == 1


@pytest.mark.integration
@pytest.mark.parametrize("new_key", [False, True])
def test_a_rotation_does_not_hide_an_earlier_equivocation(tmp_path: Path, new_key: bool) -> None:
    """Agent 3 sent agent 0 a different update for round 3, signed by its old or its new key."""
    network, old_key, old_did = rotated(tmp_path)
    liar = network.open(3)
    if not new_key:
        liar.key = old_key
    network.mailbox.confirm(0, [label for label in network.mailbox.mail(0) if label.startswith("3/3/")])
    network.mailbox.post(3, 3, [0], {"7": lie(liar, 3, 0.001)})
    network.play(6)
    assert states(network, 0, 1, 2) == 1
    found = [network.open(number).state.excluded for number in range(3)]
    assert found == [{network.roster[3] if new_key else old_did: [3, 3]}] * 3


@pytest.mark.integration
def test_the_old_key_cannot_sign_later_rounds(tmp_path: Path) -> None:
    network, old_key, _ = rotated(tmp_path)
    network.play(1)
    thief = network.open(3)
    thief.key = old_key
    network.mailbox.post(
        3, 4, [0], {"7": lie(thief, 4, 0.001)}
    )  # in place of the true one, which comes later
    network.play(1)
    assert network.metrics[0]["refused/unknown_sender"] == 1
    network.play(4)
    assert states(network, 0, 1, 2, 3) == 1 and not network.open(0).state.excluded
