"""Construction of the request orchestrator for a finished run or a device."""

from __future__ import annotations

from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.readers import ReaderName, interpreter_of
from symphony_fl.requests.society_network import SocietyNetwork
from symphony_fl.serving.device_network import DeviceNetwork
from symphony_fl.serving.local_network import LocalNetwork


def build_orchestrator(
    network: LocalNetwork | DeviceNetwork, reader: ReaderName, planner: str = ""
) -> Orchestrator:
    """Return an orchestrator that parses requests into the run's skills, and has `network` solve them.

    `reader` selects the request parser, and `planner` a model that decomposes requests; see `interpreter_of`.
    """
    return Orchestrator(interpreter_of(network.run.skills, reader, planner=planner), SocietyNetwork(network))
