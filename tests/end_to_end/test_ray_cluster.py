"""A simulation on an existing Ray cluster of two local nodes."""

import json
import os
import secrets
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
from in_this_process import run_here
from kill_all import kill_all
from simulation_tree import Tree, await_it
from stock_flower import disable_cloud_detection

from symphony_fl.cli.main import main

SMALL = ["agents=4", "learner.steps=1", "tracking.plots=false", "limits.threads=1"]
TOKEN = {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "secret"}
# `ray start` cannot join a cluster that listens only on loopback.
START_CLUSTER = """
import os, sys
from ray.cluster_utils import Cluster
cluster = Cluster()
os.environ["TEST_NODE"] = "head"
cluster.add_node(num_cpus=1, gcs_server_port=int(sys.argv[1]), include_dashboard=False)
os.environ["TEST_NODE"] = "worker"
cluster.add_node(num_cpus=1)
print("cluster ready", flush=True)
sys.stdin.read()
"""
RECORD_NODES = """
import os
if node := os.environ.get("TEST_NODE"):
    open(os.path.join(os.path.dirname(__file__), node + ".node"), "w").close()
"""


def find_free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


@pytest.mark.parametrize(
    ("address", "variables", "options", "error"),
    [
        ("auto", TOKEN, [], "must be the head node's HOST:PORT"),
        ("127.0.0.1:{port}", {}, [], "needs RAY_AUTH_MODE=token"),
        ("127.0.0.1:{port}", TOKEN, [], "no Ray head node answers"),
        ("127.0.0.1:{port}", TOKEN, ["--in-process"], "has no effect with --in-process"),
    ],
)
def test_unusable_clusters_are_rejected_up_front(address, variables, options, error, monkeypatch, capsys):
    monkeypatch.delenv("RAY_AUTH_MODE", raising=False)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = address.format(port=closed.getsockname()[1])
        for name, value in (variables | {"SYMPHONY_RAY_ADDRESS": address}).items():
            monkeypatch.setenv(name, value)
        assert main(["run", "smoke", *options]) != 0
    assert error in capsys.readouterr().err


@pytest.mark.weekly
@pytest.mark.loopback
def test_agents_run_on_both_nodes_and_give_the_local_result(tmp_path):
    port, log = find_free_port(), tmp_path / "cluster.log"
    variables = os.environ | {
        "RAY_AUTH_MODE": "token",
        "RAY_AUTH_TOKEN": secrets.token_hex(32),
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # binds to loopback
        "RAY_USAGE_STATS_ENABLED": "0",
    }
    (tmp_path / "record_nodes.py").write_text(RECORD_NODES)
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True))
        disable_cloud_detection(Path(folder))
        cluster = subprocess.Popen(
            [sys.executable, "-c", START_CLUSTER, str(port)],
            env=variables | {"HOME": folder, "RAY_TMPDIR": folder},
            stdin=subprocess.PIPE,
            stdout=stack.enter_context(log.open("w")),
            stderr=subprocess.STDOUT,
        )
        stack.callback(kill_all, cluster)
        await_it(Tree(cluster.pid), lambda: "cluster ready" in log.read_text(), cluster, log)
        command = [sys.executable, "-m", "symphony_fl.cli.main", "run", "smoke", *SMALL]
        command += [f"plugins=[{tmp_path / 'record_nodes.py'}]", "--run-dir", str(tmp_path / "run")]
        variables["SYMPHONY_RAY_ADDRESS"] = f"127.0.0.1:{port}"
        done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=900)
    assert done.returncode == 0, done.stderr[-3000:]
    assert {path.stem for path in tmp_path.glob("*.node")} == {"head", "worker"}
    result = json.loads((tmp_path / "run" / "result.json").read_text())
    assert result["adapter_digests"] == run_here("smoke", SMALL, tmp_path / "local")["adapter_digests"]
