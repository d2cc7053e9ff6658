"""Equivocating authors are detected, proven and excluded, and the shared states converge again."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from neighbourhood import Neighbourhood, lie

from symphony_fl.exchange.messages.envelope import open_envelope
from symphony_fl.exchange.messages.session import Expectation
from symphony_fl.identity.key_file import rotate_key

RING = ("agents=5", "rounds=40")  # a diameter of 2; agents 0 and 3 are the liar's neighbours
LIAR = ("adversary.agents=[4]", "adversary.attack=equivocate", "adversary.rounds=[3]")


def states(network: Neighbourhood, *numbers: int) -> int:
    return len({network.shared(number).tobytes() for number in numbers})


@pytest.mark.integration
def test_an_author_of_two_updates_is_excluded_and_the_split_heals(tmp_path: Path) -> None:
    network = Neighbourhood(tmp_path, "given_tasks", *RING, *LIAR, "exchange.robust=clip")
    network.play(5)
    assert states(network, 0, 1, 2, 3) > 1
    network.play(6)
    did = network.roster[4]
    for number in range(4):
        agent = network.open(number)
        assert agent.state.excluded == {did: [4, 3]}
        one, other = agent.state.evidence.values()
        opened = [open_envelope(data, Expectation(agent.exchange.session, [did])) for data in (one, other)]
        assert opened[0].round == opened[1].round == 3
        assert not np.array_equal(opened[0].values, opened[1].values)
    assert network.metrics[0]["refused/equivocation"] == 1, "it goes on, and nothing of it counts"
    network.drain()
    assert states(network, 0, 1, 2, 3) == 1


@pytest.mark.integration
def test_an_update_that_only_one_neighbour_got_reaches_all(tmp_path: Path) -> None:
    network = Neighbourhood(tmp_path, "given_tasks", *RING)
    for _ in range(4):  # honest agents send nothing twice
        network.play(1)
        for metrics in network.metrics:
            assert not {"differ", "duplicates"} & metrics.keys()
            assert not any(name.startswith("refused/") for name in metrics)
    network.mailbox.confirm(3, [label for label in network.mailbox.mail(3) if label.startswith("4/4/")])
    network.play(5)
    network.drain()
    assert states(network, *range(5)) == 1
    assert all(not network.open(number).state.excluded for number in range(5))


@pytest.mark.parametrize("held_back", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_two_very_late_updates_do_not_split_the_state(tmp_path: Path, held_back: bool) -> None:
    """Agent 2 is silent or honest in round 2. Nine rounds later, it sends each neighbour a different update for it."""
    hostile = ("adversary.agents=[2]", "adversary.attack=silent", "adversary.rounds=[2]") if held_back else ()
    network = Neighbourhood(tmp_path, "given_tasks", "agents=3", "rounds=40", "learner.prompts=1", *hostile)
    network.play(11)
    for neighbour, size in ((0, 0.001), (1, -0.001)):
        network.mailbox.post(2, 11, [neighbour], {"7": lie(network.open(2), 2, size)})
    network.play(3)
    network.drain()
    assert states(network, 0, 1) == 1
    assert all(network.open(number).state.excluded == {network.roster[2]: [2, 2]} for number in (0, 1))


def test_an_update_sent_to_one_neighbour_too_late_is_rejected(tmp_path: Path) -> None:
    """The author's deadline is the window minus the propagation time. A forwarder has the whole window."""
    network = Neighbourhood(
        tmp_path, "given_tasks", "agents=3", "learner.prompts=1", "exchange.rule.window=8", "exchange.rule.hops=8",
        "adversary.agents=[2]", "adversary.attack=silent", "adversary.rounds=[1]",
    )  # fmt: skip
    network.play(6)
    network.mailbox.post(2, 6, [0], {"7": lie(network.open(2), 1, 0.001)})
    network.play(1)
    assert network.metrics[0]["refused/too_stale"] == 1
    network.drain()
    assert states(network, 0, 1) == 1


@pytest.mark.slow
def test_a_rotation_does_not_undo_an_exclusion(tmp_path: Path) -> None:
    """A copy of agent 4 sent agent 3 a different update. Agent 4 learns of it, falls silent, and rotates its key."""
    network = Neighbourhood(tmp_path, "given_tasks", *RING)
    network.play(2)
    network.mailbox.post(4, 3, [3], {"7": lie(network.open(4), 2, 0.001)})
    network.play(8)
    assert network.metrics[4]["excluded"] == 1
    fresh = rotate_key(tmp_path / "4" / "key")
    network.roster[4], network.rotations = fresh.did, fresh.rotations
    network.play(3)
    assert network.metrics[4]["excluded"] == 1 and network.metrics[0]["merged"] == 3
    network.drain()
    assert states(network, *range(5)) == 1
