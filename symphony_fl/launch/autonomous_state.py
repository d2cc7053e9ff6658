"""The server's knowledge of an autonomous run. The file exists from the moment devices may be training."""

from __future__ import annotations

from pathlib import Path

from pydantic import BaseModel, ConfigDict, ValidationError

from symphony_fl.exchange.replication.packets import Record
from symphony_fl.storage.folders import FolderError, write_json
from symphony_fl.storage.versions import add_version, check_file_version

STATE_FILE = "autonomous.json"
STOP_FILE = "stop.order"


class AgentState(BaseModel):
    """An agent's last reported progress (`clients/protocol/autonomy.py`)."""

    start: str = ""  # digest of its initial adapter
    contact: float = 0.0  # Unix time of its last reply; 0 if there was none
    phase: str = "starting"
    round: int = 0
    backlog: int = 0
    dropped: int = 0
    problem: str = ""  # a kind of `edge/problems.py`
    addresses: tuple[str, ...] = ()  # for invitations

    def describe(self) -> str:
        """Return the phase, followed by any problem in parentheses unless the agent is revoked."""
        if not self.problem or self.phase == "revoked":
            return self.phase
        return f"{self.phase} ({self.problem})"


class AutonomousState(BaseModel):
    """The facts that a restarted server and `symphony status` need."""

    model_config = ConfigDict(ser_json_bytes="hex", val_json_bytes="hex")

    deadline: float | None = None  # Unix time
    agents: dict[int, AgentState]
    records: list[Record] = []

    def save(self, folder: Path) -> None:
        """Write the state atomically. The caller holds the run's lock."""
        write_json(folder / STATE_FILE, add_version(self.model_dump(mode="json"), STATE_FILE))


def read_autonomous_state(folder: Path) -> AutonomousState | None:
    """Return the state, or None unless the directory holds a launched autonomous run. Raises FolderError."""
    path = folder / STATE_FILE
    check_file_version(path)
    try:
        return AutonomousState.model_validate_json(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValidationError:
        raise FolderError(
            f"{path}: is corrupt; delete it, and resume the run while all devices are connected"
        ) from None
