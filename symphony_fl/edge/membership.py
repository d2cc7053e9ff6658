"""The operator's control of an autonomous run's members: its start without a server, invitations and revocations."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.config.strategy import AutonomousOptions
from symphony_fl.edge.status import device_status, run_status
from symphony_fl.edge.stop_order import ACTIVE_RUN, load_operator_key, send_order
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.records import MemberLog, seal_revocation
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.launch.autonomous_state import STOP_FILE, AgentState, AutonomousState, read_autonomous_state
from symphony_fl.launch.run_directory import AGENTS, RECIPE, RESULT, prepare_folder, read_run_name
from symphony_fl.mesh.assignment import ASSIGNMENT, Assignment
from symphony_fl.mesh.invitations import Invitation, Manifest, issue_invitation, seal_manifest
from symphony_fl.storage.folders import made, write_atomically, write_json
from symphony_fl.storage.private import EdgeError

FOUND, REVOKE = "found", "revoke"  # words of the agent process's socket
REVOCATIONS = "revocations"  # in a run's directory: one signed order per number
FIRST_REPORT = "first-report.json"  # in a state directory: the evaluation before training
LOAD_SECONDS = 3600.0  # for the first device to load its model and data


@dataclass(frozen=True)
class DeviceEntry:
    """A line of `symphony devices`. `contact_seconds` is None if there was no contact."""

    number: int
    key: str
    state: str
    contact_seconds: float | None


class OperatedRun:
    """A launched autonomous run's directory, which holds the operator's key. Raises EdgeError for another."""

    def __init__(self, folder: Path) -> None:
        state = read_autonomous_state(folder)
        if state is None:
            raise EdgeError(f"{folder}: is not an autonomous run that has started; see `symphony runs`")
        self.folder = folder
        self.state = state
        self.recipe = load_recipe(str(folder / RECIPE))
        self.name = read_run_name(folder)
        self._key = load_operator_key(folder)
        operator = did_from_public_key(public_key_of(self._key))
        self.log = MemberLog(
            hash_run(self.name, self.recipe.identity), operator, self.recipe.agents, state.records
        )
        identities = json.loads((folder / AGENTS).read_bytes())
        self.keys = self.log.list_joiners() | {
            int(agent_id): one["did"] for agent_id, one in identities.items()
        }

    @property
    def revoked(self) -> set[int]:
        """The ids of the agents whose revocation was signed, whether or not a member has recorded it yet."""
        signed = (file.stem for file in (self.folder / REVOCATIONS).glob("*.order"))
        return {*self.log.schedule.removed, *(int(name) for name in signed if name.isdecimal())}

    def invite(self, number: int, hours: float, device: Path | None = None) -> Invitation:
        """Sign an invitation, valid for `hours`, to join as agent `number` through the members' known addresses.

        `device` is the folder of a running local member, which adds the addresses that it knows. Raises EdgeError if
        the id is taken, revoked or beyond the run's capacity, or if no member's address is known.
        """
        sponsors = {} if device is None else self._read_sponsors(device)
        for agent_id, agent in sorted(self.state.agents.items(), key=lambda item: -item[1].contact):
            if agent_id not in self.revoked and agent_id in self.keys:
                sponsors.setdefault(self.keys[agent_id], agent.addresses)
        if number in self.revoked or number in self.keys:
            free = min(set(range(len(self.keys) + len(self.revoked) + 1)) - self.keys.keys() - self.revoked)
            raise EdgeError(
                f"--number {number}: is or was a member of run {self.name}; use another, such as {free}"
            )
        if number >= self.recipe.capacity:
            reason = (
                "the tree rule admits no late joiners" if self.recipe.aggregates else "the limit of a run"
            )
            raise EdgeError(f"--number {number}: must be below {self.recipe.capacity} ({reason})")
        relay = self.recipe.exchange.relay
        sponsors = {did: addresses for did, addresses in sponsors.items() if addresses or relay}
        if not sponsors:
            raise EdgeError(f"{self.folder}: knows no member's address; resume the run, or pass --device DIR")
        return issue_invitation(self._key, self.name, self.log.run, number, 3600 * hours, sponsors, relay)

    def revoke(self, number: int) -> str:
        """Sign the removal of agent `number`, store it for the server to deliver, and return it in hexadecimal.

        Raises EdgeError if the id is beyond the run's capacity.
        """
        if number >= self.recipe.capacity:
            raise EdgeError(f"{number}: run {self.name} has no such number; see `symphony devices`")
        order = seal_revocation(self._key, self.log.run, number)
        write_atomically(made(self.folder / REVOCATIONS) / f"{number}.order", order)
        return order.hex()

    def _read_sponsors(self, device: Path) -> dict[str, tuple[str, ...]]:
        """Return the addresses of a local device and its live peers by did:key, and add its members to `keys`.

        Raises EdgeError if the device is down or not in this run.
        """
        status = device_status(device)
        if status.get("run") != self.name or "autonomous" not in status:
            raise EdgeError(f"--device {device}: is not in run {self.name}")
        assignment = Assignment.model_validate_json((device / "homes" / self.name / ASSIGNMENT).read_bytes())
        peers = {int(agent_id): peer for agent_id, peer in status["autonomous"]["peers"].items()}
        self.keys |= {agent_id: peer["did"] for agent_id, peer in peers.items()} | {
            status["agent"]: status["did"]
        }
        alive = {
            peer["did"]: assignment.addresses.get(agent_id, ())
            for agent_id, peer in peers.items()
            if peer["alive"]
        }
        return {status["did"]: tuple(status["addresses"])} | alive


def find_last_run(network: Path) -> Path | None:
    """Return the directory of the network's last autonomous run, or None if none has started.

    Its devices serve requests even after its end.
    """
    marker = network / ACTIVE_RUN
    folder = Path(marker.read_text()) if marker.exists() else None
    return None if folder is None or read_autonomous_state(folder) is None else folder


def find_active_run(network: Path) -> Path | None:
    """Return the directory of the network's autonomous run; None if there is none, or it was stopped or completed."""
    folder = find_last_run(network)
    if folder is None or (folder / STOP_FILE).exists():
        return None
    is_complete = (folder / RESULT).exists() and json.loads((folder / RESULT).read_bytes()).get(
        "status"
    ) == "completed"
    return None if is_complete else folder


def list_revocations(folder: Path) -> list[bytes]:
    """Return the signed revocations in a run's directory."""
    return [file.read_bytes() for file in sorted((folder / REVOCATIONS).glob("*.order"))]


def deliver_revocation(device: Path, token: str) -> tuple[int, int]:
    """Hand a hexadecimal revocation to a local device, and return (revoked agent id, first round without it).

    Raises EdgeError if the device is down or rejects it.
    """
    agent_id, round = json.loads(send_order(device, REVOKE, token))
    return agent_id, round


def start_run(recipe: Recipe, folder: Path, device: Path, *, is_member: bool = False) -> OperatedRun:
    """Create an autonomous run in `folder`, and launch it without a server on a local device, its first member.

    With `is_member`, `folder` is that device's own run directory (`member.py`), and the device evaluates round 0.
    Raises EdgeError if the device is down, has an id outside the recipe's agents, or rejects the run.
    """
    assert isinstance(recipe.strategy, AutonomousOptions)
    if (agent_id := device_status(device)["agent"]) >= recipe.agents:
        raise EdgeError(
            f"--device {device}: has number {agent_id}, but the recipe's agents are 0 to {recipe.agents - 1}"
        )
    name = read_run_name(folder)
    request: dict[str, Any] = {"run": name, "recipe": recipe.to_json(), "evaluate": is_member}
    first = ask_device(device, request)
    if not is_member:
        prepare_folder(recipe, folder)
    key = load_operator_key(folder)
    deadline = time.time() + recipe.strategy.seconds if recipe.strategy.seconds else None
    manifest = Manifest(
        name,
        recipe.to_portable_json(),
        [(agent_id, first["did"])],
        bytes.fromhex(first["start"]),
        first["base"],
    )
    write_json(
        folder / AGENTS,
        {
            str(agent_id): {
                "did": first["did"],
                "node": "",
                "base": first["base"],
                "version": "",
                "cohort": first.get("cohort", 0),
            }
        },
    )
    state = AgentState(start=first["start"], contact=time.time(), addresses=first["addresses"])
    AutonomousState(deadline=deadline, agents={agent_id: state}).save(folder)
    signed = seal_manifest(key, hash_run(name, recipe.identity), manifest)
    operator = did_from_public_key(public_key_of(key))
    ask_device(device, request | {"manifest": signed.hex(), "operator": operator, "deadline": deadline})
    return OperatedRun(folder)


def list_run_devices(folder: Path, now: float) -> list[DeviceEntry]:
    """List a run's devices as its server last knew them."""
    run = OperatedRun(folder) if read_autonomous_state(folder) else None
    entries = {}
    if run is None or (folder / "history.jsonl").exists():
        for agent in run_status(folder):
            seen = now - agent.seen if agent.seen else None
            entries[agent.agent] = DeviceEntry(
                agent.agent, agent.did, agent.phase or f"round {agent.round}", seen
            )
    for agent_id in sorted(run.keys.keys() | run.revoked) if run else ():
        assert run is not None
        entry = entries.get(
            agent_id, DeviceEntry(agent_id, run.keys.get(agent_id, "-"), "not connected to a server", None)
        )
        state = entry.state
        if agent_id in run.revoked:
            round = run.log.schedule.removed.get(agent_id)
            state = f"revoked from round {round}" if round else "revocation signed, not confirmed"
        entries[agent_id] = DeviceEntry(agent_id, entry.key, state, entry.contact_seconds)
    return [entries[agent_id] for agent_id in sorted(entries)]


def list_peer_devices(device: Path) -> list[DeviceEntry]:
    """List the devices of an autonomous run as a running device knows them."""
    status = device_status(device)
    if "autonomous" not in status:
        raise EdgeError(f"--device {device}: is not in an autonomous run; pass --run for the server's view")
    entries = [
        DeviceEntry(status["agent"], status["did"], f"this device, {status['autonomous']['phase']}", 0.0)
    ]
    for agent_id, peer in status["autonomous"]["peers"].items():
        state = f"round {peer['round']}" if peer["alive"] else "unreachable"
        if peer["joined"] > 1:
            state += f", joined in round {peer['joined']}"
        if peer["revoked"]:
            state = f"revoked from round {peer['revoked']}"
        entries.append(DeviceEntry(int(agent_id), peer["did"], state, peer["contact_seconds"]))
    return sorted(entries, key=lambda entry: entry.number)


def ask_device(device: Path, request: dict[str, Any]) -> dict[str, Any]:
    """Have a local device open, launch or join a run, as `clients/service/invited.py` describes. Raises EdgeError.

    A founder returns its `did`, `number` and `addresses`, and the digests of its model (`base`) and adapter (`start`).
    """
    reply: dict[str, Any] = json.loads(
        send_order(device, FOUND, json.dumps(request).encode().hex(), LOAD_SECONDS)
    )
    return reply
