"""The choice of a beacon's next hops.

An agent knows its neighbours' advertised skills. It forwards a beacon to those that match and, if the beacon may
travel further, to a few others that continue the search. A beacon's message count therefore grows with its scope, not
with the size of the network, and its last hop reaches only agents that can bid. The others are chosen by a hash of
the beacon and the agent, so they vary between beacons without any relay needing randomness.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

from symphony_fl.society.beacons.beacon import Beacon
from symphony_fl.society.matching import FITS, Profile, similarity

FITTING = 4  # maximum matching neighbours that a relay forwards to
OTHERS = 2  # further neighbours, if the beacon has more hops left


def next_hops(
    beacon: Beacon,
    hops: int,
    agent: str,
    came_from: str,
    neighbours: Mapping[str, Profile],
    most_fitting: int = FITTING,
) -> list[str]:
    """Return the neighbours to forward a beacon to: those whose skills match, and `OTHERS` more unless it ends there.

    The list is empty once the beacon has used up its hops, and never holds its author or the previous relay.

    Parameters
    ----------
    hops : the hops travelled so far; 0 at its author.
    agent, came_from : the did:keys of this relay and of the previous one.
    most_fitting : the maximum number of matching neighbours.
    """
    hops_left = beacon.scope - hops
    if hops_left <= 0:
        return []
    salt = beacon.anchor + agent.encode()
    others = [did for did in neighbours if did not in (came_from, beacon.author)]
    others.sort(key=lambda did: hashlib.sha256(salt + did.encode()).digest())
    fitting = [did for did in others if similarity(beacon.requirements, neighbours[did]) >= FITS][
        :most_fitting
    ]
    if hops_left == 1:
        return fitting
    return fitting + [did for did in others if did not in fitting][:OTHERS]
