"""The server's copy of an autonomous run's membership records."""

from __future__ import annotations

from logging import INFO, WARNING
from pathlib import Path

from flwr.common import log

from strategies.roster import Roster
from symphony_fl.config.options import Recipe
from symphony_fl.edge.membership import list_revocations
from symphony_fl.edge.stop_order import load_operator_key
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import Record
from symphony_fl.exchange.replication.records import MemberLog, open_revocation, unpack_records
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.rotation import follow, read_rotations
from symphony_fl.launch.autonomous_state import AgentState, AutonomousState
from symphony_fl.mesh.invitations import Manifest, issue_invitation, seal_manifest
from symphony_fl.refusals import Refusal


class Members:
    """Follow joins and revocations, and admit the connected devices for which the recipe reserves a place.

    Attributes
    ----------
    log : the verified records
    """

    def __init__(
        self, recipe: Recipe, name: str, folder: Path, roster: Roster, state: AutonomousState
    ) -> None:
        self._recipe = recipe
        self._name = name
        self._folder = folder
        self._roster = roster
        self._state = state
        self._key = load_operator_key(folder)
        operator = did_from_public_key(public_key_of(self._key))
        self.log = MemberLog(hash_run(name, recipe.identity), operator, recipe.agents, state.records)
        self._joiners: dict[int, str] = {}
        if not recipe.cohorts.models:
            roster.begin_with(dict.fromkeys(range(recipe.capacity), self._start))

    @property
    def _start(self) -> str:
        """The hexadecimal digest of the run's initial adapter."""
        return next(iter(self._state.agents.values())).start

    def seal_manifest(self) -> bytes:
        """Sign and return the run's name, recipe, member keys and weights' digests, for late joiners."""
        keys = [(member.agent, member.did) for member in self._roster.members()]
        base = self._roster.members()[0].base
        manifest = Manifest(
            self._name, self._recipe.to_portable_json(), keys, bytes.fromhex(self._start), base
        )
        return seal_manifest(self._key, self.log.run, manifest)

    def list_orders(self) -> list[bytes]:
        """Return the revocations that `symphony revoke` has signed and no device has recorded."""
        orders = []
        for order in list_revocations(self._folder):
            try:
                if open_revocation(order, self.log.run, self.log.operator) not in self.log.schedule.removed:
                    orders.append(order)
            except Refusal as error:
                log(WARNING, "symphony: warning: ignoring a stored revocation: %s", error)
        return orders

    def merge(self, sender: int, data: bytes) -> None:
        """Verify and add the packed join and revocation records that agent `sender` reported. Raises Refusal.

        `data` is the output of `pack_records`.
        """
        for record in unpack_records(data):
            self.log.add(record, sender)

    def update(self) -> None:
        """Activate the connected late joiners in the roster, and copy joins and revocations into the run's state.

        A device whose id the recipe reserves needs no invitation: the server signs its join for the next round.
        """
        if self.log.list_joiners() != self._joiners:  # a node that had no place may have one now
            self._joiners = self.log.list_joiners()
            self._roster.greet_spares()
        for member in self._roster.newcomers():
            if member.agent in self.log.schedule.removed:
                continue
            if member.agent not in self._joiners and member.agent < self._recipe.places:
                grant = issue_invitation(self._key, self._name, self.log.run, member.agent, 0, {})
                first = 1 + max(agent.round for agent in self._state.agents.values())
                self.log.add(Record("join", first, grant.claim(member.did)))
            joined = self.log.list_joiners().get(member.agent, "")
            if member.did in (
                joined,
                *(step.new for step in follow(joined, read_rotations(member.rotations))),
            ):
                self._roster.guests.add(member.agent)
                self._state.agents[member.agent] = AgentState(start=member.start)
                log(
                    INFO,
                    "symphony: agent %d joined in round %d",
                    member.agent,
                    self.log.schedule.tenures[member.agent][0],
                )
        for agent, round in self.log.schedule.removed.items():
            if agent in self._state.agents and self._state.agents[agent].phase != "revoked":
                self._state.agents[agent].phase = "revoked"
                log(INFO, "symphony: agent %d is revoked from round %d", agent, round)
        self._state.records = self.log.list_records()
