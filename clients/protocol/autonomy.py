"""The server's two messages in an autonomous run.

`launch` starts the agent's own loop, or updates its roster. It is idempotent and answered between rounds.

    config   run, digest, roster, rotations, addresses, OPERATOR, MANIFEST, RECORDS, and SECONDS of a time limit
    reply    config: addresses

`sync` collects reports and carries the packets of agents that cannot reach each other. It is answered during training.

    config   run, addresses, CONFIRMED, RECORDS, and STOP and REVOCATIONS once the operator has signed them
    mail     packets for this agent
    reply    config: PROGRESS, REPORTS, RECORDS, addresses, and FINAL while the phase is "finished"
             outbox: packets labelled "<index>><recipient>"
             Only an empty config if the agent has not been launched in this run.
             PROBLEM is added to either config while the device's work fails.

A report is a JSON object: kind ("train" or "evaluate"), round, time (the device's Unix time), and `Report.details()`.
"""

from __future__ import annotations

from pydantic import BaseModel, Field, NonNegativeFloat, NonNegativeInt

from symphony_fl.mesh.progress import EndReason, PeerProgress, RunPhase, RunSummary

LAUNCH = "launch"
SYNC = "sync"
OPERATOR = "operator"  # did:key that may stop the run
SECONDS = "seconds"  # remaining training time, a float
CONFIRMED = "confirmed"  # `number_report` of the newest report that the server has stored
STOP = "stop"  # see `seal_stop`
MANIFEST = "manifest"  # see `seal_manifest`
RECORDS = "records"  # see `pack_records`
REVOCATIONS = "revocations"  # signed revocations that have no record yet
PROBLEM = "problem"  # a value of `edge/problems.py`
PROGRESS = "progress"  # `Progress` as JSON
REPORTS = "reports"  # a list of reports, oldest first
FINAL = "final"  # the report of the last evaluation; it changes if late updates arrive
MAX_REPORTS_BYTES = 1 << 20


class Progress(BaseModel):
    """The state of an agent's loop."""

    phase: RunPhase
    round: NonNegativeInt
    ended_by: EndReason
    state: str = Field(max_length=64)  # equal on agents with the same shared state
    backlog: NonNegativeInt  # reports that the server has not confirmed
    dropped: NonNegativeInt  # reports lost because the backlog was full
    missing: NonNegativeInt  # updates that peers offer and the agent has not merged
    server_seconds: NonNegativeFloat | None  # since the server's last message; None if there was none
    peers: dict[int, PeerProgress]
    rejected: dict[
        str, NonNegativeInt
    ] = {}  # invitations and revocations since the agent was opened, by reason
    summary: RunSummary = RunSummary()


def number_report(kind: str, round: int) -> int:
    """Return a report's sequence number, in writing order: 2 * round for "train", and one more for "evaluate"."""
    return 2 * round + (kind == "evaluate")
