"""The server's two messages in an autonomous run.

`launch` starts the agent's own loop, or updates its roster. It is idempotent and answered between rounds.

    config   run, digest, roster, rotations, addresses, OPERATOR, and SECONDS if the run has a time limit
    reply    config: addresses

`sync` collects reports and carries the packets of agents that cannot reach each other. It is answered during training.

    config   run, addresses, CONFIRMED, and STOP once the operator has signed one
    mail     packets for this agent
    reply    config: PROGRESS, REPORTS, addresses, and FINAL while the phase is "finished"
             outbox: packets labelled "<index>><recipient>"
             Only an empty config if the agent has not been launched in this run.

A report is a JSON object: kind ("train" or "evaluate"), round, time (the device's Unix time), and `Report.details()`.
"""

from __future__ import annotations

from typing import Literal

from pydantic import BaseModel, Field, NonNegativeFloat, NonNegativeInt

LAUNCH, SYNC = "launch", "sync"
OPERATOR = "operator"  # did:key that may stop the run
SECONDS = "seconds"  # remaining training time, a float
CONFIRMED = "confirmed"  # `number_report` of the newest report that the server has stored
STOP = "stop"  # see `seal_stop`
PROGRESS = "progress"  # `Progress` as JSON
REPORTS = "reports"  # a list of reports, oldest first
FINAL = "final"  # the report of the last evaluation; it changes if late updates arrive
MAX_REPORTS_BYTES = 1 << 20

RunPhase = Literal["training", "waiting", "paused", "settling", "finished"]


class PeerProgress(BaseModel):
    """An agent's knowledge of another agent."""

    round: NonNegativeInt
    alive: bool
    contact_seconds: NonNegativeFloat | None  # since its last heartbeat; None if there was none
    route: Literal["direct", "mailbox", "gossip", "none"]


class Progress(BaseModel):
    """The state of an agent's loop."""

    phase: RunPhase
    round: NonNegativeInt
    ended_by: Literal["", "rounds", "time", "stop"]
    state: str = Field(max_length=64)  # equal on agents with the same shared state
    backlog: NonNegativeInt  # reports that the server has not confirmed
    dropped: NonNegativeInt  # reports lost because the backlog was full
    missing: NonNegativeInt  # updates that peers offer and the agent has not merged
    server_seconds: NonNegativeFloat | None  # since the server's last message; None if there was none
    peers: dict[int, PeerProgress]


def number_report(kind: str, round: int) -> int:
    """Return a report's sequence number, which rises in the order in which an agent writes its reports."""
    return 2 * round + (kind == "evaluate")
