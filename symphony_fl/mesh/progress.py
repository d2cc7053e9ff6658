"""The state of a member's loop, for display and for the server."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

from pydantic import BaseModel, Field, NonNegativeFloat, NonNegativeInt

RunPhase = Literal["training", "waiting", "paused", "settling", "finished", "failed"]
EndReason = Literal["", "rounds", "time", "stop", "revoked", "failed"]
SUMMARY = "summary.json"


class PeerProgress(BaseModel):
    """An agent's knowledge of another agent."""

    round: NonNegativeInt
    alive: bool
    contact_seconds: NonNegativeFloat | None  # since its last heartbeat; None if there was none
    route: Literal["direct", "mailbox", "gossip", "none"]
    did: str = Field(default="", max_length=64)
    joined: NonNegativeInt = 1  # its first round
    revoked: NonNegativeInt = 0  # the first round that does not count, or 0
    agrees: bool = False  # it has ended with this member's updates


class MemberRounds(BaseModel):
    """The numbers of rounds in which a member trained, failed, and sent no update."""

    trained: NonNegativeInt = 0
    failed: NonNegativeInt = 0
    missed: NonNegativeInt = 0

    def describe_losses(self) -> str:
        """Return text such as "1 failed, 5 missed"; empty if no round was lost."""
        return ", ".join(f"{count} {name}" for name, count in self if count and name != "trained")


class RunSummary(BaseModel, frozen=True):
    """Each member's rounds as one member sees them, and warnings about its result. It holds no private text."""

    members: dict[int, MemberRounds] = {}
    warnings: list[Annotated[str, Field(max_length=1000)]] = Field(default=[], max_length=2048)

    def describe(self) -> str:
        """Return the members' rounds in one line."""
        parts = []
        for member, rounds in self.members.items():
            noun = "round" if rounds.trained == 1 else "rounds"
            part = f"member {member}: {rounds.trained} {noun}"
            if lost := rounds.describe_losses():
                part += f" ({lost})"
            parts.append(part)
        return "; ".join(parts)


def read_summary(folder: Path) -> RunSummary | None:
    """Return the summary in a member's state directory; None before its run has ended."""
    path = folder / SUMMARY
    return RunSummary.model_validate_json(path.read_bytes()) if path.exists() else None
