"""Neighbours that copy and witness each other's logs, over a network in memory that may lose messages or fall apart."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.rotation import seal_rotation
from symphony_fl.society.ledger.audit import audit
from symphony_fl.society.ledger.checkpoints import cosign, sign_checkpoint
from symphony_fl.society.ledger.copies import read_copies
from symphony_fl.society.ledger.gossip import LedgerGossip
from symphony_fl.society.ledger.history import History
from symphony_fl.society.ledger.records import RECORD_LIMIT, RotationRecord, encode
from symphony_fl.society.ledger.store import Ledger
from symphony_fl.society.ledger.wire import MESSAGE_LIMIT, Message, Part, pack_message, unpack_message

KEYS = [bytes([number + 1]) * 32 for number in range(5)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]


class Network:
    """Agents on a ring, each with a ledger of its own."""

    def __init__(self, keys: list[bytes], folder: Path | None = None) -> None:
        paths = [folder / f"{number}.sqlite" if folder else Path(":memory:") for number in range(len(keys))]
        self.agents = [
            LedgerGossip(Ledger(path, key), key, DIDS) for path, key in zip(paths, keys, strict=True)
        ]
        self.dids = [agent.ledger.did for agent in self.agents]
        self.now = 1000.0

    def talk(self, one: int, other: int, lost: bool = False) -> int:
        """One agent writes to another; returns the message's bytes."""
        data = self.agents[one].message_for(self.dids[other], self.now)
        self.now += 1
        if not lost:
            self.agents[other].receive(self.dids[one], data)
        return len(data)

    def round(self, edges: list[tuple[int, int]]) -> int:
        return sum(self.talk(one, other) + self.talk(other, one) for one, other in edges)

    def sizes(self, agent: int) -> dict[str, int]:
        ledger = self.agents[agent].ledger
        return {log: ledger.history(log).size for log in ledger.logs() if ledger.history(log).size}

    def refused(self) -> int:
        return sum(agent.refused.total() for agent in self.agents)


def test_copies_agree_and_are_witnessed() -> None:
    network = Network(KEYS[:4])
    ring = [(0, 1), (1, 2), (2, 3), (3, 0)]
    for number, agent in enumerate(network.agents):
        for record in range(number + 1):
            agent.ledger.append([b"%d" % record])
    network.round(ring)
    network.agents[0].ledger.append([b"another"])
    for _ in range(3):
        network.round(ring)
    sizes = {DIDS[0]: 2, DIDS[1]: 2, DIDS[2]: 3, DIDS[3]: 4}
    assert [network.sizes(agent) for agent in range(4)] == [sizes] * 4
    witnesses = {one.witness: one.size for one in network.agents[2].ledger.cosignatures(DIDS[0])}
    assert witnesses == {DIDS[1]: 1, DIDS[3]: 1}  # its neighbours, as an agent that is none knows
    settled = network.round(ring)
    assert network.round(ring) == settled < 8 * 1000  # holdings and cosignatures; no record travels again
    assert network.refused() == 0


def test_partitions_merge() -> None:
    network = Network(KEYS[:4])
    for _ in range(3):
        for agent in network.agents:
            agent.ledger.append([b"more"])
        network.round([(0, 1), (2, 3)])
    assert set(network.sizes(0)) == {DIDS[0], DIDS[1]} and set(network.sizes(2)) == {DIDS[2], DIDS[3]}
    for _ in range(3):
        network.round([(0, 1), (1, 2), (2, 3)])
    assert [network.sizes(agent) for agent in range(4)] == [dict.fromkeys(sorted(DIDS[:4]), 3)] * 4
    assert network.refused() == 0


@pytest.mark.parametrize(("honest", "shown"), [(3, 3), (3, 5), (5, 3)])
def test_a_fork_is_proven_and_the_proof_is_forwarded(tmp_path: Path, honest: int, shown: int) -> None:
    """Agent 0 shows 1 and 4 two logs; their neighbours learn of it, and none accepts more of either."""
    network = Network(KEYS, tmp_path)
    twin = LedgerGossip(Ledger(Path(":memory:"), KEYS[0]), KEYS[0], DIDS)
    for number in range(honest):
        network.agents[0].ledger.append([b"%d" % number])
    twin.ledger.append([b"0", b"another"])
    for number in range(2, shown):
        twin.ledger.append([b"%d" % number])
    network.talk(0, 1)
    network.agents[4].receive(DIDS[0], twin.message_for(DIDS[4], 0))
    for _ in range(4):
        network.round([(1, 2), (2, 3), (3, 4)])
    for agent in range(1, 5):
        fork = network.agents[agent].ledger.fork(DIDS[0])
        assert fork is not None and {fork.earlier.size, fork.later.size} == {honest, shown}
        found = [
            audit(copy).findings for copy in read_copies(tmp_path / f"{agent}.sqlite") if copy.log == DIDS[0]
        ]
        assert [finding.problem for finding in found[0]] == ["forked"]
    network.agents[0].ledger.append([b"more"])
    network.talk(0, 1)
    assert network.sizes(1)[DIDS[0]] == honest


@examples(12)
@given(st.integers(0, 2**32), st.lists(st.integers(0, 3), min_size=1, max_size=12))
def test_copies_converge_despite_any_message_loss(seed: int, writers: list[int]) -> None:
    network = Network(KEYS[:4])
    chance = random.Random(seed)
    ring = [(0, 1), (1, 2), (2, 3), (3, 0)]
    for writer in writers:
        network.agents[writer].ledger.append([b"x" * chance.randrange(1, RECORD_LIMIT)])
        one, other = chance.choice(ring)
        network.talk(one, other, lost=chance.random() < 0.5)
    for _ in range(6):
        network.round(ring)
    assert all(network.sizes(agent) == network.sizes(0) for agent in range(4))
    assert sum(network.sizes(0).values()) == len(writers)
    for agent in network.agents:
        agent.ledger.close()


def test_a_strangers_log_is_rejected() -> None:
    network = Network(KEYS[:2])
    stranger = bytes([77]) * 32
    other = LedgerGossip(Ledger(Path(":memory:"), stranger), stranger, DIDS)
    other.ledger.append([b"spam"])
    sent = other.message_for(DIDS[0], 0)
    network.agents[0].receive(DIDS[1], sent)
    assert network.agents[0].refused == {"unknown_sender": 1} and network.agents[0].ledger.logs() == DIDS[:1]


def test_an_agent_has_one_log() -> None:
    """The log of a key that was rotated to a known one is accepted, but a second such log is not."""
    network = Network(KEYS[:2])
    for number, taken in ((60, 1), (61, 0)):
        earlier = bytes([number]) * 32
        other = Ledger(Path(":memory:"), earlier)
        rotation = encode(RotationRecord(seal_rotation(earlier, bytes([9]) * 32, 1)))
        history = History(other.log)
        history.append(rotation)
        signed = sign_checkpoint(bytes([9]) * 32, other.log, 1, history.tree.root)
        network.agents[0].authors = {did_from_public_key(public_key_of(bytes([9]) * 32))}
        data = pack_message(Message(parts=(Part(0, (rotation,), signed),)))
        network.agents[0].receive(DIDS[1], data)
        assert (other.log in network.agents[0].ledger.logs()) == bool(taken)


def test_an_author_cannot_make_others_messages_too_long() -> None:
    """Agent 0 adds as much at once as its own message carries; with it, those of its neighbour would be rejected."""
    network = Network(KEYS[:3])
    records = (b"x" * RECORD_LIMIT,) * ((MESSAGE_LIMIT - 300) // (RECORD_LIMIT + 3))
    history = History(DIDS[0])
    for record in records:
        history.append(record)
    signed = sign_checkpoint(KEYS[0], DIDS[0], history.size, history.tree.root)
    network.agents[1].receive(DIDS[0], pack_message(Message(parts=(Part(0, records, signed),))))
    network.agents[1].ledger.append([b"a" * RECORD_LIMIT])
    network.talk(1, 2)
    assert network.sizes(2) == {DIDS[1]: 1}
    assert network.agents[1].refused == {"oversized": 1} and not network.agents[2].refused


def test_an_invalid_rotation_record_is_rejected() -> None:
    """Each one would cost two signature checks whenever the log is replayed, as for every incoming fork proof."""
    network = Network(KEYS[:2])
    forged = encode(RotationRecord(seal_rotation(KEYS[0], KEYS[1], 1)[:-1] + b"?"))
    history = History(DIDS[0])
    history.append(forged)
    signed = sign_checkpoint(KEYS[0], DIDS[0], 1, history.tree.root)
    network.agents[1].receive(DIDS[0], pack_message(Message(parts=(Part(0, (forged,), signed),))))
    assert not network.sizes(1) and network.agents[1].refused == {"wrong_history": 1}


def test_many_witnesses_do_not_make_a_message_too_long() -> None:
    """In a network of 140 agents, of whom each log has eight witnesses."""
    network = Network(KEYS[:2])
    first, second = network.agents
    first.authors = keys = {did_from_public_key(public_key_of(key)): key for key in map(_key, range(140))}
    second.authors = {*keys, *DIDS}
    for did, key in keys.items():
        history = History(did)
        history.append(b"a")
        signed = sign_checkpoint(key, did, 1, history.tree.root)
        first.ledger.extend(0, [b"a"], signed)
        for witness in list(keys.values())[:8]:
            first.ledger.keep_cosignature(cosign(witness, signed, 7))
    network.talk(0, 1)
    assert len(network.sizes(1)) == 140 and not second.refused


def _key(number: int) -> bytes:
    return bytes([100 + number // 256, number % 256]) * 16


def test_unknown_witnesses_are_not_stored() -> None:
    network = Network(KEYS[:2])
    seen = network.agents[1].ledger.append([b"a"])
    network.talk(1, 0)
    invented = Message(cosignatures=tuple(cosign(bytes([50 + n]) * 32, seen, 7) for n in range(9)))
    network.agents[0].receive(DIDS[1], pack_message(invented))
    assert network.agents[0].ledger.cosignatures(DIDS[1]) == []
    assert network.agents[0].refused == {"unknown_sender": 9}


def test_arbitrary_bytes_are_harmless() -> None:
    network = Network(KEYS[:2])
    network.agents[1].ledger.append([b"a", b"b"])
    sent = network.agents[1].message_for(DIDS[0], 0)
    assert pack_message(unpack_message(sent)) == sent

    @given(st.binary(max_size=99) | st.tuples(st.integers(0, len(sent) - 1), st.integers(1, 255)))
    def receive(change: bytes | tuple[int, int]) -> None:
        data = bytearray(sent if isinstance(change, tuple) else b"SFLG" + change)
        if isinstance(change, tuple):
            data[change[0]] ^= change[1]
        network.agents[0].receive(DIDS[1], bytes(data))
        assert set(network.agents[0].ledger.records(DIDS[1])) <= {b"a", b"b"}

    receive()
    network.agents[0].ledger.keep_holdings(DIDS[1], pack_message(Message()))
    network.talk(1, 0)
    assert network.agents[0].ledger.records(DIDS[1]) == [b"a", b"b"]
