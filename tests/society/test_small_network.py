"""In a small network, the requester waits for all bids, since any could be the best."""

from __future__ import annotations

from functools import partial

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.beacons.requester import BIDS
from symphony_fl.society.in_memory import InMemoryNetwork, Solved
from symphony_fl.society.matching import Profile
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB

KEYS = [bytes([number + 1]) * 32 for number in range(BIDS + 1)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]
ASKER, *PROVIDERS = DIDS


def test_the_best_of_all_neighbours_is_asked() -> None:
    """All have the skill; of eight, one solves 95 % and the others 50 %."""
    for best in PROVIDERS:
        network = InMemoryNetwork(lambda sender, to: 0.01, lambda did, work: Solved(0.0, did.encode()), 1e6)

        def offer(did: str, wanted: Requirements, seconds: float, best: str = best) -> Terms:
            return Terms(0.95 if did == best else 0.5, 1.0, 0.0, 0.1, 0.0)

        for key, did in zip(KEYS, DIDS, strict=True):
            member = Member(key, partial(offer, did), LinUCB(), DIDS.__contains__)
            if did == ASKER:
                member.neighbours |= dict.fromkeys(PROVIDERS, Profile(frozenset({"sort"})))
            network.join(member)
        (result,) = network.as_seen_by(ASKER).ask(Requirements(("sort",)), b"?", 30.0)
        assert result.payload == best.encode()
