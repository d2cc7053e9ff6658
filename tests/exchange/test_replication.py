import random

import msgpack
import pytest

from symphony_fl.exchange.replication import packets
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.membership import Membership, elect_checkpoint
from symphony_fl.exchange.replication.packets import BlobId, CheckpointInfo, hash_blob
from symphony_fl.exchange.replication.replicator import Replicator, Terms
from symphony_fl.identity.did_key import did_from_public_key, public_key_of

KEYS = [bytes([number + 1]) * 32 for number in range(4)]
ROSTER = {number: did_from_public_key(public_key_of(key)) for number, key in enumerate(KEYS[:3])}
TERMS = Terms(bytes(16), "", span=6, max_update_bytes=4 << 20, max_checkpoint_bytes=4 << 20, window=2)
DATA = random.Random(0).randbytes(3 << 20)
BLOB = BlobId(1, 1, hash_blob(DATA))


def build_node(folder, number, blobs=None, now=0):
    members = Membership(number, lambda agent: ROSTER.keys() - {agent}, 8, now)
    node = Replicator(KEYS[number], TERMS, ROSTER, members, Downloads(folder / str(number)), now << 32)
    node.publish(blobs or {}, CheckpointInfo(), set())
    return node


def exchange(nodes, times, largest=1 << 20):
    """Deliver packets of up to `largest` bytes, and return the bytes that agent 0 received."""
    total = 0
    for now in times:
        for node in nodes.values():
            for peer, data in node.poll(now).items():
                if peer in nodes and len(data) <= largest:
                    nodes[peer].receive(data, now)
                    total += len(data) * (peer == 0)
    return total


def test_download_resumes_from_another_peer_after_a_restart(tmp_path):
    nodes = {0: build_node(tmp_path, 0), 1: build_node(tmp_path, 1, {BLOB: DATA})}
    first = exchange(nodes, range(7))
    assert first > len(DATA) / 3 and not nodes[0].received
    nodes = {0: build_node(tmp_path, 0, now=7), 2: build_node(tmp_path, 2, {BLOB: DATA}, now=7)}
    assert first + exchange(nodes, range(7, 20)) < 1.01 * len(DATA)
    assert nodes[0].received == {BLOB: DATA} and not list((tmp_path / "0").iterdir())


def test_chunks_shrink_to_fit_a_slow_link(tmp_path):
    nodes = {0: build_node(tmp_path, 0), 1: build_node(tmp_path, 1, {BLOB: DATA})}
    exchange(nodes, range(600), largest=40_000)
    assert nodes[0].received == {BLOB: DATA}


@pytest.mark.parametrize(
    "served", [b"", b"corrupt", DATA[::-1], DATA * 2], ids=["none", "short", "wrong", "large"]
)
def test_dishonest_peer_cannot_block_a_download(tmp_path, served):
    nodes = {0: build_node(tmp_path, 0), 1: build_node(tmp_path, 1, {BLOB: served})}
    exchange(nodes, range(3))
    nodes[2] = build_node(tmp_path, 2, {BLOB: DATA})
    exchange(nodes, range(3, 80))
    assert nodes[0].received == {BLOB: DATA}


def test_invalid_blob_is_fetched_once(tmp_path):
    nodes = {0: build_node(tmp_path, 0), 1: build_node(tmp_path, 1, {BLOB: DATA})}
    exchange(nodes, range(20))
    nodes[0].publish({}, CheckpointInfo(), {BLOB})
    assert exchange(nodes, range(20, 40)) < 10_000


@pytest.mark.parametrize(("round", "is_fetched"), [(2, False), (4, True)])
def test_the_next_checkpoint_is_not_downloaded(tmp_path, round, is_fetched):
    nodes = {number: build_node(tmp_path, number) for number in ROSTER}
    checkpoint = CheckpointInfo(round, 6, hash_blob(DATA))
    for number in (1, 2):
        nodes[number].publish({checkpoint.blob: DATA}, checkpoint, set())
    exchange(nodes, range(30))
    assert nodes[0].elect(29) == checkpoint
    assert (checkpoint.blob in nodes[0].received) == is_fetched


def test_foreign_packets_are_rejected(tmp_path):
    node, due = build_node(tmp_path, 0), build_node(tmp_path, 1).poll(0)
    packet = packets.open_packet(due[0], TERMS.run)[1]
    for data in (
        due[2],
        due[0][:-64] + bytes(64),
        packets.seal_packet(KEYS[3], TERMS.run, packet),
        packets.seal_packet(KEYS[1], b"another run", packet),
    ):
        assert node.receive(data, 0) is None
    assert set(node.rejections) == {"misdirected", "bad_signature", "unknown_sender", "wrong_run"}
    assert not node.members.contacts


def test_signed_packets_with_arbitrary_fields_never_raise(tmp_path):
    node = build_node(tmp_path, 0, {BLOB: DATA})
    valid = msgpack.unpackb(build_node(tmp_path, 1).poll(0)[0][32:-64])[2:]
    values = [
        None,
        -1,
        2**64 - 1,
        0.5,
        "a",
        b"a",
        [],
        [b"a"],
        [[1, 9, b"/"]],
        [[BLOB, 2**62]],
        [[BLOB, 0, 1, b"a"]],
    ]
    senders = set()
    for index in range(len(valid)):
        for value in values:
            fields = [*valid[:index], value, *valid[index + 1 :]]
            senders.add(node.receive(packets.seal_packet(KEYS[1], TERMS.run, fields), 0))
            node.poll(0)
    assert senders == {None, 1} and not node.received and not node.stop


def test_one_agent_cannot_overrule_two():
    old, new = CheckpointInfo(2, 6, b"old"), CheckpointInfo(4, 12, b"new", b"old")
    forged = CheckpointInfo(100, 999, b"forged", b"new")
    assert elect_checkpoint(old, [new, forged]) == old
    assert elect_checkpoint(new, [old, forged]) == new
    assert elect_checkpoint(new, [old, old, forged]) == new
    assert elect_checkpoint(old, [new, new, forged]) == new
    assert elect_checkpoint(CheckpointInfo(), [new, new, forged]) == new
