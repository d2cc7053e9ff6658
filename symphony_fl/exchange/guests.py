"""Graph nodes for late joiners, attached at the periphery so that their absence changes nothing."""

from __future__ import annotations

from functools import lru_cache

import networkx as nx

from symphony_fl.exchange.topology import Topology, TopologyError


@lru_cache(maxsize=8)
def with_guests(core: Topology, guests: int) -> Topology:
    """Extend the graph with late joiners, each connected to two adjacent agents.

    A late joiner shortens no path between other agents, so it never has to forward their messages. Its second
    neighbour covers for an absent first one.

    Raises
    ------
    TopologyError
        The graph changes with the round.
    """
    if core.diameter() is None:
        raise TopologyError(f"topology {core.name}: changes every round, so it does not support late joiners")
    graph = nx.Graph(core.graph(0))
    for index in range(guests):
        host = index % core.agents
        for neighbour in (host, core.neighbours(host, 0)[0]):
            graph.add_edge(core.agents + index, neighbour)
    return Topology(core.name, core.agents + guests, lambda round: graph, guests=guests)
