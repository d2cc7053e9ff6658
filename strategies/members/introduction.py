"""Parsing and validation of an agent's handshake reply."""

from __future__ import annotations

from dataclasses import dataclass
from logging import WARNING

from flwr.app import RecordDict
from flwr.common import log

from clients.protocol.messages import (
    CONFIG,
    OUTBOX,
    ROTATIONS,
    MessageError,
    config_value,
    unpack_addresses,
    unpack_envelopes,
    unpack_rotations,
)
from symphony_fl.identity.did_key import public_key_from_did
from symphony_fl.identity.rotation import MAX_ROTATIONS, ROTATION_BYTES, follow, read_rotations
from symphony_fl.refusals import Refusal


@dataclass
class Member:
    """An agent, as described by its handshake reply."""

    agent: int
    node: int
    did: str
    round: int
    base: str
    outbox: dict[int, dict[str, bytes]]
    rotations: bytes = b""
    version: str = ""
    addresses: tuple[str, ...] = ()  # addresses for direct delivery, if any
    start: str = ""  # digest of its initial adapter, theta_0
    cohort: int = 0  # index of its model


def same_agent(known: Member, member: Member) -> bool:
    """Return whether a new member has the known key, or one that the known key was rotated to."""
    if known.did == member.did:
        return True
    try:
        steps = follow(known.did, read_rotations(member.rotations))
    except Refusal as error:
        log(WARNING, "node %d, agent %d: rejected: %s", member.node, member.agent, error)
        return False
    return any(step.new == member.did for step in steps)


def read_introduction(node: int, content: RecordDict, last_round: int) -> Member:
    """Parse an agent's handshake reply.

    Raises
    ------
    MessageError, IdentityError
        A field is missing or invalid, or the did:key is malformed.
    """
    did = config_value(content, "did", str)
    public_key_from_did(did)
    outbox: dict[int, dict[str, bytes]] = {}
    for key, data in unpack_envelopes(content, OUTBOX).items():
        outbox_round, _, label = key.partition("/")
        if not outbox_round.isdecimal() or len(outbox_round) > 10 or int(outbox_round) > last_round:
            raise MessageError(
                f"{OUTBOX}: label {key!r:.80}: must be ROUND/LABEL, with a round of at most {last_round}"
            )
        outbox.setdefault(int(outbox_round), {})[label] = data
    agent = config_value(content, "agent", int)
    round = config_value(content, "round", int)
    if not 0 <= round <= last_round:
        raise MessageError(f"{CONFIG}.round = {round}: must be from 0 to {last_round}")
    rotations = unpack_rotations(content)
    if len(rotations) > MAX_ROTATIONS * ROTATION_BYTES or len(rotations) % ROTATION_BYTES:
        raise MessageError(f"{CONFIG}.{ROTATIONS}: invalid length of {len(rotations)} bytes")
    base = config_value(content, "base", str)[:64]
    version, start = (str(content.config_records[CONFIG].get(name, ""))[:64] for name in ("version", "start"))
    addresses = unpack_addresses(content)
    cohort = config_value(content, "cohort", int) if "cohort" in content.config_records[CONFIG] else 0
    return Member(agent, node, did, round, base, outbox, rotations, version[:32], addresses, start, cohort)
