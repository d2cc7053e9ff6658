"""The staleness of an update and its weight, for agents without a round barrier.

Xie, Koyejo and Gupta 2019, "Asynchronous Federated Optimization" (FedAsync, arXiv 1903.03934, section 5.2): the
polynomial weight (1 + s)^-a with s the number of model versions since the sender began. There a server counts
versions; here every receiver counts its own rounds. It cannot see when a sender began. But an agent begins its next
round when its last one is done, which is when its update arrives. So work on an update began when the one before it
arrived.

    s = own rounds since the sender's previous update was merged - 1, at least 0

With a round barrier s is always 0. No part of it is taken on trust: no sender states its own staleness. The first
update of a sender counts from the run's start, even where the sender joined late: that one update then weighs little or
nothing.
"""

from __future__ import annotations


def staleness(round: int, heard: int) -> int:
    """Return an update's staleness: the receiver's rounds since it last merged from this sender, minus 1, at least 0.

    The arguments are the receiver's completed rounds, now and at that merge.
    """
    return max(0, round - heard - 1)


def staleness_weight(stale: int, power: float, most: int) -> float:
    """Return an update's weight (1 + stale) ^ -power, in (0, 1], or 0 if it is more than `most` rounds stale.

    `stale` and `power` are at least 0; a power of 0 weighs all updates alike.
    """
    return 0.0 if stale > most else float((1.0 + stale) ** -power)
