"""Honest agents still agree when two Byzantine neighbours withhold updates and send them late to single agents."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from copy import copy, deepcopy
from pathlib import Path
from shutil import copytree
from typing import NamedTuple

import numpy as np
import pytest
from neighbourhood import Neighbourhood, lie

from clients.protocol.addressing import label_for
from examples import few_or
from symphony_fl.exchange.messages.countersigned import countersign

HOSTILE = (2, 3)
WINDOW = 12  # three times the rounds in which an update reaches everyone


class Told(NamedTuple):
    """One Byzantine agent's delivery of the other's update. `signed` adds its countersignature."""

    author: int
    round: int
    to: int
    signed: bool
    size: float = 0.001


@pytest.fixture(scope="module")
def silent(tmp_path_factory: pytest.TempPathFactory) -> Neighbourhood:
    """Return four agents, two of which have been silent for longer than an update may be late."""
    network = Neighbourhood(
        tmp_path_factory.mktemp("silent"), "given_tasks", "agents=4", "topology=full", "rounds=40",
        "learner.prompts=1", f"exchange.rule.window={WINDOW}", f"exchange.rule.hops={WINDOW}",
        "adversary.agents=[2,3]", "adversary.attack=silent", "exchange.robust=clip",
    )  # fmt: skip
    network.play(WINDOW + 1)
    return network


def again(network: Neighbourhood, folder: Path) -> Neighbourhood:
    """Return an independent copy of a network."""
    copytree(network.folder, folder, dirs_exist_ok=True)
    other = copy(network)
    other.folder, other.mailbox = folder, deepcopy(network.mailbox)
    return other


def tell(network: Neighbourhood, all_told: Sequence[Told]) -> None:
    outboxes: dict[int, dict[str, bytes]] = defaultdict(dict)
    for place, told in enumerate(all_told):
        bearer = network.open(sum(HOSTILE) - told.author)
        data = lie(network.open(told.author), told.round, told.size)
        if told.signed:
            data = countersign(data, bearer.exchange.session.run, bearer.key)
        outboxes[bearer.number][label_for(place, [told.to])] = data
    for number, outbox in outboxes.items():
        network.post(number, outbox)


def states(network: Neighbourhood) -> int:
    """Return the number of distinct final states among the honest agents."""
    network.play(3)
    network.drain()
    return len({network.shared(number).tobytes() for number in (0, 1)})


@pytest.mark.integration
def test_an_update_sent_to_one_agent_at_any_time_counts_for_all_or_none(
    silent: Neighbourhood, tmp_path: Path
) -> None:
    network = again(silent, tmp_path)
    rounds = range(1, WINDOW + 2)
    tell(network, [Told(author, round, 0, signed=author == 3) for round in rounds for author in HOSTILE])
    network.play(1)
    assert network.metrics[0]["refused/too_stale"] == 8 + 4, "beyond 4 rounds, or 8 with another signature"
    assert states(network) == 1


@pytest.mark.parametrize("seed", range(few_or(60) // 5))
def test_honest_agents_agree_under_any_schedule_of_two_byzantine_neighbours(
    silent: Neighbourhood, tmp_path: Path, seed: int
) -> None:
    """The schedules include equivocation."""
    network, rng = again(silent, tmp_path), np.random.default_rng(seed)
    for _ in range(3):
        tell(
            network,
            [
                Told(
                    author=int(rng.choice(HOSTILE)),
                    round=int(rng.integers(max(1, network.round - WINDOW), network.round + 1)),
                    to=int(rng.integers(2)),
                    signed=bool(rng.integers(2)),
                    size=float(rng.choice([0.001, 0.001, 0.001, -0.001])),
                )
                for _ in range(4)
            ],
        )
        network.play(1)
    assert states(network) == 1
