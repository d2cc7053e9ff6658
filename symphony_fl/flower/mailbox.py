"""Updates that await a node, and their routes through the topology."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from symphony_fl.exchange.topology import Topology
from symphony_fl.flower.protocol import Delivery, Packet


@dataclass
class Mailbox:
    """The deliveries that a model lacks. It is known to contain all that were due up to round ``merged``."""

    merged: int = 0
    deliveries: list[Delivery] = field(default_factory=list)
    epoch: bytes = b""

    @property
    def nbytes(self) -> int:
        """The total size of the queued packets. Deliveries of the receiver's own updates count as 0."""
        return sum(one.packet.nbytes for one in self.deliveries if one.packet is not None)

    def acknowledge(self, round: int) -> None:
        """Record that the node has merged all deliveries due up to ``round``, and drop them."""
        self.merged = round
        self.deliveries = [one for one in self.deliveries if one.due > round]


def compute_delays(topology: Topology, nodes: Sequence[int], origin: int, round: int) -> dict[int, int]:
    """Return, by node id, the extra rounds that an update of node ``origin`` needs to arrive, at one hop per round.

    ``nodes`` lists the ids in the topology's order. Neighbours get 0, and unreachable nodes ``len(nodes)``.
    """
    delays = {nodes.index(origin): 0}
    senders = set(delays)
    for delay in range(len(nodes)):
        if len(delays) == len(nodes):
            break
        graph = topology.graph(round + delay)
        reached = {other for index in senders for other in graph.neighbors(index) if other not in delays}
        delays |= dict.fromkeys(reached, delay)
        senders = reached if topology.period == 1 else set(delays)
    return {node: delays.get(index, len(nodes)) for index, node in enumerate(nodes)}


def weigh_packets(
    packets: Mapping[int, Packet], mixing: Mapping[int, float] | None = None
) -> dict[int, float]:
    """Return each sender's aggregation weight: its examples times any ``mixing`` weight, normalized to sum to 1.

    Senders with a weight of zero are left out.
    """
    weights = {
        node: packet.examples * (1.0 if mixing is None else mixing.get(node, 0.0))
        for node, packet in packets.items()
    }
    total = sum(weights.values())
    return {node: weight / total for node, weight in weights.items() if total and weight / total > 0}
