"""A beacon flood: one malicious agent floods its neighbours while the others send honest requests.

Its beacons cycle through: valid ones at full rate; forgeries in another agent's name; hours-old replays; a
reset hop count; and a hop count beyond any allowed scope. Once, it sends two different beacons under one
sequence number.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

import numpy as np

from symphony_fl.benchmarks.routing.society import SECONDS, Society
from symphony_fl.society.actions import Send
from symphony_fl.society.beacons.beacon import Hop, pack_beacon, seal_beacon
from symphony_fl.society.requirements import Requirements

AGENTS = 50
BURST = 100  # beacons between two honest requests
HOSTILE = 0  # index of the malicious agent


def storm(beacons: int = 10_000, seed: int = 0) -> dict[str, Any]:
    """Flood a society with `beacons` beacons and return the metrics.

    beacons, onward        beacons sent by the attacker, and those forwarded or sent by all others
    refused                rejections by reason, over all agents
    answered               fraction of honest requests answered
    remembered             largest beacon cache of any agent
    """
    society = Society(AGENTS, seed)
    network = society.network
    world = society.world
    rng = np.random.default_rng([seed, 7])
    attacker = network.members[world.dids[HOSTILE]]
    asked = answered = remembered = 0
    for sent in range(beacons):
        if sent == beacons // 2:
            for skill in world.skills[:2]:
                _inject_beacon(society, *_build_valid_beacon(society, sent, round(network.now * 1000), skill))
        _inject_beacon(society, *_build_attack_beacon(society, sent, network.now))
        if sent % BURST == BURST - 1:
            others = [did for did in world.dids if did != attacker.did]
            skills = sorted({skill for did in others for skill in society.profiles[did].skills})
            wanted = Requirements((str(rng.choice(skills)),))
            asked += 1
            answered += len(network.as_seen_by(str(rng.choice(others))).ask(wanted, b"?", SECONDS))
            remembered = max(remembered, *(member.remembered for member in network.members.values()))
    rejections: Counter[str] = sum((member.refused for member in network.members.values()), Counter())
    return {
        "beacons": beacons,
        "onward": network.sent["beacon"] - beacons,
        "refused": dict(rejections.most_common()),
        "answered": answered / asked,
        "remembered": remembered,
    }


def _inject_beacon(society: Society, hop: Hop, data: bytes) -> None:
    """Send the signed beacon `data`, prefixed with `hop`, to the attacker's next neighbour, in rotation."""
    author = society.world.dids[HOSTILE]
    neighbours = list(society.network.members[author].neighbours)
    to = neighbours[society.network.sent["beacon"] % len(neighbours)]
    society.network.inject(author, Send(to, "beacon", pack_beacon(hop, data)))


def _build_valid_beacon(society: Society, sent: int, sequence: int, skill: str) -> tuple[Hop, bytes]:
    """Return the first hop and bytes of a beacon for `skill`, correctly signed by the attacker.

    `sequence` is both its sequence number and its time in ms. `sent` is unused.
    """
    key = society.world.keys[HOSTILE]
    beacon, hop = seal_beacon(key, sequence, sequence, sequence / 1000 + SECONDS, 8, Requirements((skill,)))
    return hop, beacon.data


def _build_attack_beacon(society: Society, sent: int, now: float) -> tuple[Hop, bytes]:
    """Return the hop and bytes of the attacker's beacon number `sent`.

    They cycle through: valid, forged in another's name, an hour old, a reset hop count, and an excessive one.
    """
    sequence = round(now * 1000) + sent % 1000  # a unique sequence number within the clock tolerance
    skill = society.world.skills[sent % len(society.world.skills)]
    kind = sent % 5
    if kind == 0:
        return _build_valid_beacon(society, sent, sequence, skill)
    if kind == 1:
        _, data = _build_valid_beacon(society, sent, sequence, skill)
        victim = society.world.keys[1]
        forged, hop = seal_beacon(victim, sequence, sequence, now + SECONDS, 8, Requirements((skill,)))
        return hop, forged.data[:-64] + data[-64:]
    if kind == 2:
        return _build_valid_beacon(society, sent, sequence - 3_600_000, skill)
    hop, data = _build_valid_beacon(society, sent, sequence, skill)
    if kind == 3:
        return Hop(1, hop.next().proof), data
    return Hop(200, hop.proof), data
