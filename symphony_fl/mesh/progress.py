"""The state of a member's loop, for display and for the server."""

from __future__ import annotations

from typing import Literal

from pydantic import BaseModel, Field, NonNegativeFloat, NonNegativeInt

RunPhase = Literal["training", "waiting", "paused", "settling", "finished"]
EndReason = Literal["", "rounds", "time", "stop", "revoked"]


class PeerProgress(BaseModel):
    """An agent's knowledge of another agent."""

    round: NonNegativeInt
    alive: bool
    contact_seconds: NonNegativeFloat | None  # since its last heartbeat; None if there was none
    route: Literal["direct", "mailbox", "gossip", "none"]
    did: str = Field(default="", max_length=64)
    joined: NonNegativeInt = 1  # its first round
    revoked: NonNegativeInt = 0  # the first round that does not count, or 0
