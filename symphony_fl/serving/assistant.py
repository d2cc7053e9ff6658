"""From a finished run, or from a device, to who answers requests."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from symphony_fl.build.components import build_row_skill
from symphony_fl.edge.device import health
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.learning.skills import SKILLS, install_prompts
from symphony_fl.requests.orchestrator import Orchestrator
from symphony_fl.requests.readers import ReaderName, interpreter_of
from symphony_fl.requests.society_network import SocietyNetwork
from symphony_fl.serving.device_run import read_device_recipe
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.society.interface import Society


def assistant_of(run: FinishedRun, reader: ReaderName = "phrases") -> tuple[Orchestrator, LocalNetwork]:
    """(what brings requests to the agents of this run, these agents).

    Parameters
    ----------
    reader : see `interpreter_of`.
    """
    network = LocalNetwork(run)
    return _assistant(run.skills, network, reader), network


def device_assistant(device: Path, reader: ReaderName = "phrases") -> Orchestrator:
    """What brings requests to the other devices of a network, from the one that is up in this folder.

    Raises
    ------
    EdgeError
        It is not up, or takes part in no run.
    """
    network = DeviceSociety(device)
    skills = network.skills
    if not SKILLS.keys() >= set(skills) and (status := health(device)):
        recipe = read_device_recipe(device, str(status["run"]))
        install_prompts([build_row_skill(recipe, rows) for rows in recipe.tasks.rows])
    return _assistant([skill for skill in skills if skill in SKILLS], network, reader)


def _assistant(skills: Sequence[str], society: Society, reader: ReaderName) -> Orchestrator:
    return Orchestrator(interpreter_of(skills, reader), SocietyNetwork(society))
