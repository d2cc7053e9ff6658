"""Construction of the request orchestrator for a finished run or a device."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.readers import ReaderName, interpreter_of
from symphony_fl.requests.society_network import SocietyNetwork
from symphony_fl.serving.device_network import DeviceNetwork
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork


def assistant_of(run: FinishedRun, reader: ReaderName = "phrases") -> tuple[Orchestrator, LocalNetwork]:
    """Return an orchestrator that answers requests with a run's agents in this process, and their network.

    `reader` selects the request parser; see `interpreter_of`.
    """
    network = LocalNetwork(run)
    return build_orchestrator(network, reader), network


def device_assistant(device: Path, reader: ReaderName = "phrases") -> Orchestrator:
    """Return the orchestrator that asks the other devices through the one in this folder.

    Raises
    ------
    EdgeError
        It is not up, or takes part in no run.
    """
    return build_orchestrator(DeviceNetwork(device), reader)


def build_orchestrator(
    network: LocalNetwork | DeviceNetwork, reader: ReaderName, planner: str = ""
) -> Orchestrator:
    """Return an orchestrator that parses requests into the run's skills, and has `network` solve them.

    `reader` selects the request parser, and `planner` a model that decomposes requests; see `interpreter_of`.
    """
    return Orchestrator(interpreter_of(network.run.skills, reader, planner=planner), SocietyNetwork(network))
