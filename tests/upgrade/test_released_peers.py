"""Peer directories, terms, invitations and join messages of earlier releases stay valid."""

import gc
import json
import queue
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import numpy as np
import peer_app
import pytest
from flwr.serverapp.strategy import FedAvg
from released_jobs import PEER_ROUNDS, build_peer, resume_peers

from symphony_fl.edge.invitations import Invitations, split_invitation
from symphony_fl.edge.keys import node_key
from symphony_fl.edge.membership import OperatedRun
from symphony_fl.exchange.replication.packets import hash_blob
from symphony_fl.exchange.replication.records import open_claim
from symphony_fl.flower.peer_directory import PeerDirectory
from symphony_fl.flower.terms import RunTerms
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.mesh.invitations import parse_invitation
from symphony_fl.mesh.joining import Joiner

RELEASES = ["0.3", "0.4", "0.5"]


@pytest.mark.loopback
@pytest.mark.parametrize(
    "release",
    [
        pytest.param("0.3", marks=pytest.mark.integration),
        *(pytest.param(one, marks=pytest.mark.slow) for one in RELEASES[1:]),
    ],
)
def test_interrupted_peers_resume_to_the_same_weights(unpack, release):
    folder = unpack(release, "peers")
    directory = PeerDirectory(folder / "1")
    assert directory.read("checkpoint") and directory.read_progress().round == PEER_ROUNDS - 2
    for result, weight in zip(resume_peers(folder), np.load(folder / "weights.npy"), strict=True):
        np.testing.assert_allclose(result.arrays["weight"].numpy(), weight, atol=1e-6)
        assert list(result.train_metrics_clientapp) == list(range(1, PEER_ROUNDS + 1))
        assert "missed" in result.warnings[0]


@pytest.mark.loopback
@pytest.mark.integration
def test_peers_that_lost_their_ports_meet_through_a_new_invitation(unpack):
    folder, invitations = unpack("0.3", "peers"), queue.Queue()
    for file in folder.glob("*/direct-port"):
        file.unlink()
    for file in folder.glob("*/assignment.json"):  # another test may be using these ports and keys
        file.write_text(json.dumps(json.loads(file.read_text()) | {"addresses": {}}))
    founder = build_peer(folder, 0, on_invitation=invitations.put)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(founder.start, peer_app.build_arrays(), PEER_ROUNDS, strategy=FedAvg())
        second = build_peer(folder, 1).join(invitations.get(timeout=60))
    assert first.result().arrays["weight"].data == second.arrays["weight"].data
    assert [rounds.missed for rounds in second.members.values()] == [0, 0]


@pytest.mark.loopback
@pytest.mark.integration
def test_a_peer_resumed_in_the_same_process_keeps_its_port(tmp_path):
    ports = set()
    gc.disable()  # closing must free the port without it
    try:
        for _ in range(2):
            build_peer(tmp_path, 0).start(peer_app.build_arrays(), 1, peers=1)
            ports.add((tmp_path / "0/direct-port").read_text())
    finally:
        gc.enable()
    assert len(ports) == 1


@pytest.mark.parametrize("release", RELEASES)
def test_a_joiner_sends_the_recorded_requests_and_reads_their_replies(unpack, release):
    folder = unpack(release, "peers")
    recorded, directory = json.loads((folder / "join.json").read_text()), PeerDirectory(folder / "1")
    sponsor = SimpleNamespace(call=lambda request: bytes.fromhex(recorded["replies"][request.delivery.hex()]))
    did = did_from_public_key(public_key_of((folder / "1/key").read_bytes()))
    joiner = Joiner(sponsor, parse_invitation(recorded["invitation"]), did)
    manifest, initial = joiner.fetch_manifest(), directory.read("initial")
    terms = RunTerms.decode(manifest.settings)
    assert (terms.num_rounds, terms.run_config) == (PEER_ROUNDS, {"step.size": 0.1})
    assert terms.encode() == manifest.settings, "a founder that restarts compares them"
    assert joiner.fetch_start(len(initial), lambda data: hash_blob(data) == manifest.start) == initial
    assert joiner.join(0.0)[0].records == directory.read_assignment().records


@pytest.mark.parametrize("release", RELEASES)
def test_an_unused_invitation_admits_a_device(unpack, tmp_path, release):
    root = unpack(release, "autonomous")
    to_network, to_run = split_invitation((root / "network/printed").read_text())
    (root / "network/nodes").mkdir()
    request = {"token": to_network.token, "key": node_key(tmp_path)[1].read_text()}
    Invitations(root / "network", b"a certificate").accept(json.dumps(request).encode())
    assert [file.read_text() for file in root.glob("network/nodes/*.3.pub")] == [request["key"]]
    current, did = OperatedRun(root / "run").invite(3, 1), did_from_public_key(public_key_of(bytes(32)))
    assert open_claim(to_run.claim(did), current.run, current.operator).number == 3
    assert to_run.sponsors == current.sponsors
