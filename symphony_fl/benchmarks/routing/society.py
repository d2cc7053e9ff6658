"""The cost of finding an agent, in in-memory societies with signed beacons, relays, bids and awards.

Every agent has eight neighbours in a random graph and three of 100 skills, so 3 % of the agents can solve a
task at any network size. Messages take 10 to 50 ms.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any

import networkx
import numpy as np

from symphony_fl.benchmarks.routing.world import World
from symphony_fl.society.actions import Send, Work
from symphony_fl.society.beacons.beacon import open_beacon, pack_beacon, seal_beacon
from symphony_fl.society.beacons.relay import next_hops
from symphony_fl.society.beacons.requester import SCOPES
from symphony_fl.society.in_memory import InMemoryNetwork, Solved
from symphony_fl.society.matching import Profile
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB

SIZES = (100, 300, 1000, 3000)
SKILLS = 100
DEGREE = 8
SECONDS = 30.0  # deadline of a request
START = 1e9  # initial time of the simulated clock


class Society:
    """A `World` whose agents are connected by an in-memory network.

    Parameters
    ----------
    agents : the number of agents, N.
    seed : seeds the world and the graph.

    Attributes
    ----------
    profiles : did:key -> skills.
    """

    def __init__(self, agents: int, seed: int) -> None:
        self.world = World(agents, SKILLS, seed)
        self.network = InMemoryNetwork(self._get_latency, _solve_instantly, START)
        self._agent_ids = {did: agent_id for agent_id, did in enumerate(self.world.dids)}
        graph = networkx.random_regular_graph(DEGREE, agents, seed=seed)
        skill_sets = (
            frozenset(self.world.skills[skill] for skill in np.flatnonzero(row)) for row in self.world.known
        )
        self.profiles = dict(zip(self.world.dids, map(Profile, skill_sets), strict=True))
        # All agents in the process verify the same signatures, so they share a cache.
        opened = lru_cache(maxsize=4096)(open_beacon)
        for agent_id, key in enumerate(self.world.keys):
            offer = partial(self.world.offer, agent_id)
            member = Member(key, offer, LinUCB(), self._agent_ids.__contains__, open_beacon=opened)
            near = [self.world.dids[other] for other in graph[agent_id]]
            member.neighbours.update({did: self.profiles[did] for did in near})
            self.network.join(member)

    def _get_latency(self, sender: str, to: str) -> float:
        """Return a pseudo-random latency in seconds that is fixed for each pair."""
        one, two = sorted((self._agent_ids.get(sender, 0), self._agent_ids[to]))
        return 0.01 + 0.04 * ((one * 7919 + two * 104729) % 1000) / 1000


def by_size(
    sizes: Sequence[int] = SIZES, requests: int = 50, seeds: Sequence[int] = (0, 1, 2)
) -> list[dict[str, Any]]:
    """Return one row per number of agents in `sizes`, with the metrics of `_measure_requests` averaged over seeds."""
    rows = []
    for agents in sizes:
        by_seed = [_measure_requests(Society(agents, seed), requests, seed) for seed in seeds]
        rows.append(
            {"agents": agents} | {name: float(np.mean([one[name] for one in by_seed])) for name in by_seed[0]}
        )
    return rows


def _measure_requests(society: Society, requests: int, seed: int) -> dict[str, float]:
    """Send requests for random skills from random agents, and return the cost of finding an agent.

    The keys are the fraction `answered`, the mean `messages`, `beacons`, `bids` and `bytes` per request, and the
    median simulated `seconds`.
    """
    network = society.network
    rng = np.random.default_rng([seed, 6])
    dids = society.world.dids
    answered = 0
    seconds = []
    for _ in range(requests):
        wanted = Requirements((str(rng.choice(society.world.skills)),))
        began = network.now
        answered += len(network.as_seen_by(dids[rng.integers(len(dids))]).ask(wanted, b"?", SECONDS))
        seconds.append(network.now - began)
        network.run_until(network.now + 1)
    return {
        "answered": answered / requests,
        "messages": sum(network.sent.values()) / requests,
        "beacons": network.sent["beacon"] / requests,
        "bids": network.sent["bid"] / requests,
        "bytes": sum(network.sent_bytes.values()) / requests,
        "seconds": float(np.median(seconds)),
    }


def by_scope(agents: int = 1000, beacons: int = 10, seed: int = 0) -> list[dict[str, Any]]:
    """Return one row per TTL (`scope`) with the mean messages (`beacons`) of a search for a skill that no agent has."""
    society = Society(agents, seed)
    network = society.network
    rows = []
    for scope in SCOPES:
        before = network.sent["beacon"]
        for agent_id in range(beacons):
            key = society.world.keys[agent_id]
            member = network.members[society.world.dids[agent_id]]
            now = round(network.now * 1000)
            wanted = Requirements(("no-skill",))
            beacon, hop = seal_beacon(key, now, now, network.now + SECONDS, scope, wanted)
            for did in next_hops(beacon, 0, member.did, member.did, member.neighbours):
                network.inject(member.did, Send(did, "beacon", pack_beacon(hop, beacon.data)))
            network.run_until(network.now + 1)
        rows.append({"scope": scope, "beacons": (network.sent["beacon"] - before) / beacons})
    return rows


def _solve_instantly(did: str, work: Work) -> Solved:
    """Answer instantly, so that only the search is measured."""
    return Solved(0.0, b"!")
