"""Peers over QUIC on loopback: in threads, and as processes of the command line."""

import os
import queue
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import numpy as np
import peer_app
import psutil
import pytest
from empty_store import empty_store
from flwr.app import MetricRecord
from flwr.serverapp.strategy import FedAdam, FedAvg
from mlflow import MlflowClient

from symphony_fl.flower import GossipError, GossipStrategy, MlflowLogger, Peer
from symphony_fl.flower.__main__ import main
from symphony_fl.flower.app_folder import run_server_app
from symphony_fl.mesh.invitations import parse_invitation

pytest.importorskip("iroh")
pytestmark = pytest.mark.loopback
ROOT = Path(__file__).resolve().parents[2]
RUN_CONFIG = {"step.size": 0.5}


def build_peer(folder, partition, **options):
    options = {"on_invitation": lambda text: None, "directory": folder / str(partition)} | options
    return Peer(peer_app.client, node_config={"partition-id": partition}, **options)


def run_peers(folder, peers, rounds, meanwhile=lambda invitation: None, logger=None, **options):
    invitations = queue.Queue()
    founder = build_peer(folder, 0, run_config=RUN_CONFIG, on_invitation=invitations.put, logger=logger)
    with ThreadPoolExecutor(peers) as pool:
        first = pool.submit(founder.start, peer_app.build_arrays(), rounds, peers=peers, **options)
        first.add_done_callback(lambda future: invitations.put(""))
        invitation = invitations.get() or first.result()
        try:
            meanwhile(invitation)
        finally:
            others = [pool.submit(build_peer(folder, n).join, invitation) for n in range(1, peers)]
        return [future.result() for future in (first, *others)]


def read_bytes(result):
    return [array.data for array in result.arrays.values()]


@pytest.mark.integration
def test_dense_peers_compute_fedavg_across_checkpoints(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    uri = empty_store(tmp_path)
    strategy = GossipStrategy(density=1, shared_metric="reward")
    results = run_peers(
        tmp_path,
        3,
        12,
        strategy=strategy,
        logger=MlflowLogger("peers", tracking_uri=uri),
        evaluate_fn=lambda round, arrays: MetricRecord({"steps": int(arrays["steps"].numpy()[0])}),
    )
    assert read_bytes(results[0]) == read_bytes(results[1]) == read_bytes(results[2])
    optimum = np.average([peer_app.find_optimum(n) for n in range(3)], axis=0, weights=[1, 2, 3])
    np.testing.assert_allclose(results[1].arrays["weight"].numpy(), optimum * (1 - 0.5**12), atol=1e-5)
    assert {round: one["steps"] for round, one in results[0].evaluate_metrics_serverapp.items()} == {
        round: round for round in range(13)
    }
    seen = [metrics["seen"] for metrics in results[2].train_metrics_clientapp.values()]
    assert seen == pytest.approx([-1.0, *[8 / 6] * 11])
    assert list(results[1].evaluate_metrics_clientapp) == list(range(1, 13))
    assert (tmp_path / "1" / "checkpoint").exists()
    client = MlflowClient(uri)
    (run,) = client.search_runs([one.experiment_id for one in client.search_experiments()])
    assert (
        run.info.status == "FINISHED"
        and run.data.metrics["bytes/sent"] > 0 < run.data.metrics["accuracy/mean"]
    )


def test_only_the_invitation_admits_a_peer(tmp_path):
    def try_others(text):
        invitation = parse_invitation(text)
        with pytest.raises(GossipError, match="not valid for the run"):
            build_peer(tmp_path, 7).join(str(invitation._replace(secret=bytes(32))))
        with pytest.raises(GossipError, match="incomplete or altered"):
            build_peer(tmp_path, 7).join(text[:-9])
        bound = {connection.laddr.ip for connection in psutil.Process().net_connections("udp")}
        assert "::" not in bound and "127.0.0.1" in bound

    first, second = run_peers(tmp_path, 2, 2, try_others)
    assert read_bytes(first) == read_bytes(second)
    assert {n: rounds.trained for n, rounds in first.members.items()} == {0: 2, second.member: 2}
    assert not first.warnings


@pytest.mark.integration
def test_a_directory_resumes_only_its_own_run(tmp_path):
    (first,) = run_peers(tmp_path, 1, 2)
    assert read_bytes(run_peers(tmp_path, 1, 2)[0]) == read_bytes(first)
    with pytest.raises(GossipError, match="other settings"):
        run_peers(tmp_path, 1, 3)
    (tmp_path / "0" / "progress").write_bytes(b"torn")
    with pytest.raises(GossipError, match="progress: is missing, corrupt"):
        run_peers(tmp_path, 1, 2)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"strategy": FedAdam()}, "FedAdam: its code needs a server"),
        ({"strategy": GossipStrategy(rule="tree")}, "need a server"),
        ({"strategy": FedAvg(train_metrics_aggr_fn=max)}, "train_metrics_aggr_fn: needs a server"),
        ({"strategy": FedAvg(min_train_nodes=500)}, "min_train_nodes=500"),
        ({"strategy": FedAvg(fraction_train=0.0)}, "fraction_train=0.0"),
        ({"peers": 0}, "peers=0"),
        ({"relay": "relay.example"}, "https URL"),
    ],
)
def test_unsupported_arguments_are_named(tmp_path, options, message):
    with pytest.raises(GossipError, match=message):
        build_peer(tmp_path, 0).start(peer_app.build_arrays(), **options)


@pytest.fixture
def app(tmp_path):
    (tmp_path / "app").mkdir()
    shutil.copy(peer_app.__file__, tmp_path / "app")
    (tmp_path / "app" / "pyproject.toml").write_text(peer_app.PROJECT)
    return tmp_path / "app"


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["--run-config", "rounds=3"], "has no key 'rounds'"),
        (["--node-config", "name=text"], "must be pairs"),
        (["--join", "run1.abc"], "incomplete or altered"),
        (["--join", "x", "--peers", "2"], "the founder sets it"),
        (["--listen", "localhost"], "must be IP:PORT"),
    ],
)
def test_bad_options_are_named(app, capsys, monkeypatch, words, message):
    monkeypatch.setattr(sys, "path", list(sys.path))
    assert main([str(app), *words]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(("keeps_timeout", "expected"), [(False, 700), (True, 900)])
def test_the_server_apps_timeout_applies_unless_the_user_gave_one(tmp_path, keeps_timeout, expected):
    def serve(grid, context):
        FedAvg().start(grid, peer_app.build_arrays(), num_rounds=1, timeout=700)

    peer = build_peer(tmp_path, 0, run_config=RUN_CONFIG, timeout=900)
    run_server_app(serve, peer, keeps_timeout=keeps_timeout, peers=1)
    assert peer.timeout == expected


def start_process(stack, app, folder, partition, *words, die=10**9):
    command = [sys.executable, "-m", "symphony_fl.flower", app, "--node-config", f"partition-id={partition}"]
    command += ["--directory", folder / str(partition), "--to", folder / f"{partition}.npz", *words]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "DIE_IN_ROUND": str(die)}
    process = subprocess.Popen([*map(str, command)], env=environment, stdout=subprocess.PIPE, text=True)
    stack.callback(process.kill)
    return process, process.stdout.readline().split()[-1]


@pytest.mark.integration
def test_a_peer_that_missed_a_join_and_the_founders_death_meets_the_joiner(app, tmp_path):
    with ExitStack() as stack:
        start = partial(start_process, stack, app, tmp_path)
        founder, invitation = start(0, "--run-config", "num-server-rounds=8", "--peer-timeout", "3600")
        assert start(1, "--join", invitation, die=3)[0].wait() == -9
        joiner, _ = start(2, "--join", invitation, "--peer-timeout", "20")
        founder.kill()
        restarted, _ = start(1, "--join", invitation, "--peer-timeout", "20")
        assert joiner.wait(600) == restarted.wait(600) == 0
    first, second = (np.load(tmp_path / f"{n}.npz")["weight"] for n in (1, 2))
    np.testing.assert_array_equal(first, second)


@pytest.mark.integration
def test_survivors_agree_after_the_founder_dies_one_restarts_and_one_joins_late(app, tmp_path):
    with ExitStack() as stack:
        start = partial(start_process, stack, app, tmp_path)
        founder, invitation = start(0, "--peers", "4", "--run-config", "num-server-rounds=24", die=3)
        # The others wait for a silent peer until their timeout, which leaves time for the restart and the join.
        peers = {
            n: start(n, "--join", invitation, "--peer-timeout", "20", die=die)
            for n, die in ((1, 99), (2, 99), (3, 3))
        }
        assert founder.wait() == peers[3][0].wait() == -9
        peers[3] = start(3, "--join", invitation, "--peer-timeout", "20")
        peers[4] = start(4, "--join", peers[2][1], "--peer-timeout", "20")
        assert [process.wait(600) for process, _ in peers.values()] == [0] * 4
    results = [dict(np.load(tmp_path / f"{n}.npz")) for n in peers]
    assert len({result["weight"].tobytes() + result["steps"].tobytes() for result in results}) == 1
    optimum = np.average([peer_app.find_optimum(n) for n in peers], axis=0, weights=[2, 3, 4, 5])
    assert np.corrcoef(results[0]["weight"], optimum)[0, 1] > 0.7


@pytest.mark.integration
def test_a_peer_below_the_strategys_minimum_fails_instead_of_training_alone(app, tmp_path, capfd):
    with ExitStack() as stack:
        start = partial(start_process, stack, app, tmp_path)
        founder, invitation = start(0, "--peer-timeout", "2", "--timeout", "2")
        start(1, "--join", invitation, die=1)
        assert founder.wait(600) == 2
    assert "min_*_nodes need 2 peers" in capfd.readouterr().err and not (tmp_path / "0.npz").exists()
