"""Single-core throughput of agent registration and ledger verification."""

from __future__ import annotations

import time
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from symphony_fl.benchmarks.routing.world import World
from symphony_fl.identity.capabilities import Resources, seal_capabilities
from symphony_fl.identity.endorsements import Measurement
from symphony_fl.society.discovery.lease import seal_lease
from symphony_fl.society.discovery.registry import Registry
from symphony_fl.society.ledger.audit import audit
from symphony_fl.society.ledger.copies import LEDGER_FILE, read_copies
from symphony_fl.society.ledger.records import Contribution, encode
from symphony_fl.society.ledger.store import Ledger

AGENTS = 2000
RECORDS = 100_000
NOW = 1e9


def registrations(agents: int = AGENTS) -> float:
    """Return how many agents one of three discovery registries registers per CPU-second.

    Each registration verifies two signatures and creates two messages for the other registries.
    """
    world = World(agents, 100, 0)
    machine = Resources("cpu", 1024, bytes(16), bytes(16))
    leases = []
    for agent_id, key in enumerate(world.keys):
        skills = [
            skill for skill, has_skill in zip(world.skills, world.known[agent_id], strict=True) if has_skill
        ]
        measured = [Measurement(skill, "heldout", 0.5, 50, bytes(16)) for skill in skills]
        statement = seal_capabilities(key, 1, int(NOW), int(NOW) + 86400, machine, measured)
        leases.append(seal_lease(key, NOW, statement, ["192.0.2.1:4433"], 0.0))
    registry = Registry(world.dids[0], world.dids[:3], lambda did: ("compute",))
    began = time.process_time()
    for did, lease in zip(world.dids, leases, strict=True):
        registry.receive(did, "register", lease, NOW)
    seconds = time.process_time() - began
    if registry.status(NOW)["agents"] != agents:
        raise RuntimeError(f"the registry accepted only {registry.status(NOW)['agents']} of {agents} agents")
    return agents / seconds


def verification(records: int = RECORDS) -> dict[str, Any]:
    """Write a ledger with one signed checkpoint per record, then read and verify it.

    Returns `records`, the `cpu_seconds` of reading and verifying, and the file's size in `bytes`.
    """
    key = bytes([1]) * 32
    with TemporaryDirectory() as folder:
        path = Path(folder) / LEDGER_FILE
        ledger = Ledger(path, key)
        with ledger.transaction():
            for round in range(records):
                done = Contribution(
                    bytes(16), round, 9000, bytes(16), (("add", 0.5, 128),), ((bytes(8), round),)
                )
                ledger.append([encode(done)])
        ledger.close()
        began = time.process_time()
        (copy,) = read_copies(path)
        report = audit(copy)
        seconds = time.process_time() - began
        if report.findings or report.signed != records:
            raise RuntimeError(
                f"an intact log of {records} records failed verification: {report.findings[:3]}"
            )
        return {"records": records, "cpu_seconds": seconds, "bytes": path.stat().st_size}
