"""The facts about a run that a member stores besides its training state, so that it resumes by itself."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from pydantic import BaseModel, ConfigDict

from symphony_fl.exchange.replication.packets import Record
from symphony_fl.storage.folders import write_atomically

ASSIGNMENT = "assignment.json"


class Assignment(BaseModel):
    """The facts about a run that its settings and the member's state do not hold."""

    model_config = ConfigDict(ser_json_bytes="hex", val_json_bytes="hex")

    version: Literal[1] = 1
    operator: str  # did:key that may stop the run, invite and revoke
    deadline: float | None = None  # Unix time on this device
    stop: str = ""  # the operator's stop order, hexadecimal
    starts: int = 0  # keeps heartbeat counters rising across restarts
    addresses: dict[int, tuple[str, ...]] = {}
    manifest: bytes = b""  # signed by the operator, for joiners
    records: list[Record] = []

    def save(self, folder: Path) -> None:
        """Write the assignment atomically."""
        write_atomically(folder / ASSIGNMENT, self.model_dump_json().encode())
