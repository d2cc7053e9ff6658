"""A live network of devices, as the gateway on one of them sees it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from symphony_fl.build.components import build_row_skill
from symphony_fl.config.feedback import HomeSourceOptions, LessonOptions
from symphony_fl.edge.device import health
from symphony_fl.edge.society import DeviceSociety
from symphony_fl.learning.skills import SKILLS, install_prompts
from symphony_fl.serving.device_run import read_device_recipe
from symphony_fl.serving.finished_run import FinishedRun, RunAgent
from symphony_fl.serving.requester import requester_home
from symphony_fl.society.offers.accounts import NOTHING, Account
from symphony_fl.storage.private import EdgeError


class LiveRun(FinishedRun):
    """The run that a device takes part in. Each agent's directory holds copies of the feedback sent to it.

    Raises
    ------
    EdgeError
        The device is not running, or its run serves no requests.
    """

    def __init__(self, device: Path, home: Path) -> None:
        self._device = device
        self._home = home
        self._society = DeviceSociety(device)
        names = self._society.skills
        status = health(device) or {}
        self.folder = device / "homes" / str(status.get("run"))
        self.recipe = read_device_recipe(device, self.folder.name)
        if not SKILLS.keys() >= set(names):
            install_prompts([build_row_skill(self.recipe, rows) for rows in self.recipe.tasks.rows])
        self.skills = tuple(name for name in names if name in SKILLS)
        self._read_status()

    def renew(self) -> None:
        """Read the roster, the scores and the round again. The last values stay while the device is down."""
        try:
            self._read_status()
        except EdgeError:
            return

    @property
    def trains_on_corrections(self) -> bool:
        """Whether devices train on the corrections that they receive during this run."""
        options = self.recipe.feedback
        return (
            isinstance(options, LessonOptions)
            and isinstance(options.source, HomeSourceOptions)
            and options.demonstrations.name != "none"
        )

    def list_available(self) -> list[RunAgent]:
        """Return the agents that hold a registration and, in an autonomous run, send heartbeats."""
        return [agent for agent in self.agents if agent.skills and agent.number not in self._silent]

    def _read_status(self) -> None:
        """Reload the agents, the unreachable peers and the round from the device. Raises EdgeError if it is down."""
        self.agents = tuple(
            RunAgent(agent_id, did, self._home / "sent" / did.rpartition(":")[2], scores)
            for agent_id, did, scores in self._society.list_agents()
        )
        status: dict[str, Any] = health(self._device) or {}
        peers = status.get("autonomous", {}).get("peers", {})
        self._silent = {int(member) for member, peer in peers.items() if not peer["alive"]}
        done = status.get("round")
        self.rounds = done if isinstance(done, int) and done < self.recipe.rounds else None


class DeviceNetwork(DeviceSociety):
    """The other devices of a network. They keep their own accounts, so the gateway keeps none."""

    seconds_worked = 0.0

    def __init__(self, device: Path) -> None:
        super().__init__(device)
        self.home = device / "requester"
        self.run = LiveRun(device, self.home)
        requester_home(device)

    def refresh_roster(self) -> None:
        """Read the device's roster again, so that it includes an agent that joined and has just answered."""
        self.run.renew()

    def worked(self, author: str, asked: float) -> None:
        """Record nothing: the answering device charges the gateway's device."""

    def account(self, did: str) -> Account:
        """Return the empty account, so that all callers have equal precedence."""
        return NOTHING
