"""What one core manages: agents that register with a registry, and records of a ledger that are verified."""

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
    """Agents that one of three registries takes per CPU-second: two signatures checked for each, and two messages made
    for the other registries."""
    world = World(agents, 100, 0)
    machine = Resources("cpu", 1024, bytes(16), bytes(16))
    leases = []
    for number, key in enumerate(world.keys):
        own = [skill for skill, known in zip(world.skills, world.known[number], strict=True) if known]
        measured = [Measurement(skill, "heldout", 0.5, 50, bytes(16)) for skill in own]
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
    """CPU-seconds to read and verify a log with a signed checkpoint for each record, and its size in bytes."""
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
        found = audit(copy)
        seconds = time.process_time() - began
        if found.findings or found.signed != records:
            raise RuntimeError(
                f"an intact log of {records} records failed verification: {found.findings[:3]}"
            )
        return {"records": records, "cpu_seconds": seconds, "bytes": path.stat().st_size}
