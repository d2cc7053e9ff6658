"""Places for agents that join a running network: at the edge of its graph, so that absent guests change nothing."""

from __future__ import annotations

from functools import lru_cache

import networkx as nx

from symphony_fl.exchange.topology import Topology, TopologyError


@lru_cache(maxsize=8)
def with_guests(core: Topology, guests: int) -> Topology:
    """The same graph with so many more agents, each a neighbour of two that are neighbours themselves.

    No way between two others is shorter by a guest, so none of their mail goes through one. Two neighbours, so that one
    of them may be away.

    Raises
    ------
    TopologyError
        The graph changes with the round.
    """
    if core.diameter() is None:
        raise TopologyError(f"topology {core.name}: changes every round, so it does not support late joiners")
    graph = nx.Graph(core.graph(0))
    for place in range(guests):
        host = place % core.agents
        for neighbour in (host, core.neighbours(host, 0)[0]):
            graph.add_edge(core.agents + place, neighbour)
    return Topology(core.name, core.agents + guests, lambda round: graph, guests=guests)
