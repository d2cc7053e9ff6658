"""The mapping from agents to keys: pinned by the device's owner, or else taken from the first roster with the
agent.

The SuperLink's operator sends the roster with every message. A key that differs from the known one is
rejected with `WrongPeer` and counted, unless the known key signed a rotation to it
(`identity/rotation.py`). The old key is then valid for earlier rounds only. Accepted rotations are persisted,
so that a rotation back to an earlier key is rejected and pins of an agent's earlier key stay valid.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from clients.home.pins import Pins, PinsError
from clients.home.state_file import State
from symphony_fl.identity.did_key import IdentityError, public_key_from_did
from symphony_fl.identity.key_agreement import agreement_public_key
from symphony_fl.identity.rotation import ROTATION_BYTES, Rotation, earlier_keys, follow, read_rotations
from symphony_fl.refusals import Oversized, Refusal, WrongPeer

KEPT = "peers/rotations"  # the state's array of accepted rotations, uint8
MOST_ROTATIONS = 4096  # in one message


class KnownKeys:
    """The keys that one agent trusts.

    Parameters
    ----------
    state : the agent's state; its roster is updated to match the pins
    number, did : the agent's own number and key
    rotations : the agent's own key rotations
    agents : the number of agents in the run
    pins : the keys pinned by the device's owner, or None

    Raises
    ------
    PinsError
        The pins name another key for this agent, or its state another number.
    """

    def __init__(
        self, state: State, number: int, did: str, rotations: bytes, agents: int, pins: Pins | None
    ) -> None:
        self.number = number
        self.did = did
        self.agents = agents
        self.pins = pins
        for other, key in state.roster.items():
            if key == did and other != str(number):
                raise PinsError(
                    f"this device is agent {other} of the run, not {number}; pass --number {other}"
                )
        if pins is not None:
            pinned_did = pins.agents.get(number, "none")
            if did not in (pinned_did, *(step.new for step in follow(pinned_did, read_rotations(rotations)))):
                raise PinsError(
                    f"{pins.source}: agents.{number} = {pinned_did}, but this agent's key is {did}"
                )
            accepted = read_rotations(_read_accepted_rotations(state))
            pinned_keys = {
                other: [pin, *(step.new for step in follow(pin, accepted))][-1]
                for other, pin in pins.agents.items()
                if other < agents
            }
            state.roster = {str(other): current for other, current in pinned_keys.items()}
        state.roster[str(number)] = did
        _retire_keys(state, number, earlier_keys(did, read_rotations(rotations)), state.round)

    def admit(
        self, state: State, roster: Mapping[int, str], rotations: bytes, newest: int | None = None
    ) -> dict[str, float]:
        """Accept a roster's new keys and the rotations sent with it. Return the rejection counts by reason.

        Parameters
        ----------
        newest : the highest round that an agent can have finished by now; None: this agent's own
        """
        newest = state.round if newest is None else newest
        counts: Counter[str] = Counter()
        try:
            if len(rotations) > MOST_ROTATIONS * ROTATION_BYTES:
                raise Oversized(f"the key rotations are too large ({len(rotations)} bytes)")
            statements = read_rotations(rotations)
        except Refusal as error:
            counts[f"refused/{error.name}"] += 1
            statements = []
        for agent_id, did in roster.items():
            try:
                self._admit(state, agent_id, did, statements, newest)
            except Refusal as error:
                counts[f"refused/{error.name}"] += 1
        return {name: float(count) for name, count in counts.items()}

    def _admit(self, state: State, agent_id: int, did: str, statements: list[Rotation], newest: int) -> None:
        """Add an agent's did:key to the state's roster, or follow a signed rotation from its known key.

        Raises WrongPeer if the agent is out of range or not pinned, or the key is invalid, taken or an unsigned change.
        """
        known_did = state.roster.get(str(agent_id))
        if known_did == did:
            return
        if known_did is not None:
            self._rotate(state, agent_id, known_did, did, statements, newest)
            return
        if self.pins is not None or not 0 <= agent_id < self.agents:
            raise WrongPeer(f"unknown agent {agent_id}")
        if did in state.roster.values():
            raise WrongPeer(f"agent {agent_id}: the key {did} belongs to another agent")
        try:
            agreement_public_key(public_key_from_did(did))
        except IdentityError as error:
            raise WrongPeer(f"agent {agent_id}: {error}") from None
        state.roster[str(agent_id)] = did
        _retire_keys(state, agent_id, earlier_keys(did, statements), newest)

    def _rotate(
        self, state: State, agent_id: int, known_did: str, did: str, statements: list[Rotation], newest: int
    ) -> None:
        """Follow signed rotations from `known_did` to `did`, and move the agent's records to the new key.

        The old keys stay valid up to round `newest`. Raises WrongPeer if no rotation leads there or the key is taken.
        """
        accepted = read_rotations(_read_accepted_rotations(state))
        counter = max((step.counter for step in accepted if step.new == known_did), default=0)
        chain = follow(known_did, statements, counter) if agent_id != self.number else []
        indices = [index for index, step in enumerate(chain) if step.new == did]
        if not indices or did in state.roster.values():
            raise WrongPeer(f"agent {agent_id} has the key {known_did}, not {did}")
        steps = chain[: indices[0] + 1]
        state.arrays[KEPT] = np.frombuffer(
            _read_accepted_rotations(state) + b"".join(step.data for step in steps), np.uint8
        )
        state.roster[str(agent_id)] = did
        _retire_keys(state, agent_id, [step.old for step in steps], newest)
        accounts: tuple[dict[str, Any], ...] = (state.last_seen, state.letters, state.heard, state.debts)
        for remembered in accounts:
            if known_did in remembered:
                remembered[did] = remembered.pop(known_did)


def _retire_keys(state: State, agent_id: int, dids: Sequence[str], newest: int) -> None:
    """Limit an agent's replaced keys, given oldest first, to rounds up to `newest`."""
    for did in dids:
        if did not in state.roster.values():
            state.earlier.setdefault(did, [agent_id, newest])


def _read_accepted_rotations(state: State) -> bytes:
    """Return the serialized key rotations stored in `state`; empty if there are none."""
    return state.arrays[KEPT].tobytes() if KEPT in state.arrays else b""
