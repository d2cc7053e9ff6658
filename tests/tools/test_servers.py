"""MCP servers as the specification allows them, and their files as editors write them."""

import json
import sys
import threading
from functools import partial

import bakery_server
import pytest

from symphony_fl.sources.tools.trials import Trials
from symphony_fl.tools.servers.settings import read_servers
from symphony_fl.tools.tool import ToolkitError
from symphony_fl.tools.toolkit import load_toolkit

LOCAL = {"command": sys.executable, "args": [bakery_server.__file__], "read_only": ["*"]}


@pytest.fixture
def connect(tmp_path):
    load = partial(load_toolkit, "", (str(tmp_path / "mcp.json"),))

    def connect(**servers):
        (tmp_path / "mcp.json").write_text(json.dumps({"mcpServers": servers}))
        return Trials(load, 30)

    yield connect
    load().close()


@pytest.fixture
def remote():
    with bakery_server.HttpBakery() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def test_all_pages_and_structured_results_are_read(connect):
    trials = connect(bakery=LOCAL)
    assert {name: trials.call(name, {}) for name in trials.signatures} == {
        "get_branch": "main",
        "get_bare": '{"loaves": 17}',
        "get_summary": 'Counted.\n{"loaves": 17}',
        "get_copy": '{\n "loaves": 17\n}',
        "get_chart": '[image]\n{"loaves": 17}',
        "get_fault": "{'error': 'Kaputt'}",
    }


def test_equal_names_get_their_servers_name(connect):
    north = LOCAL | {"env": {"BRANCH": "N"}, "tools": ["get_branch", "get_bare"]}
    trials = connect(north=north, **{"south side": LOCAL | {"env": {"BRANCH": "S"}, "tools": ["get_branch"]}})
    assert list(trials.signatures) == ["north_get_branch", "get_bare", "south_side_get_branch"]
    assert [trials.call(name, {}) for name in trials.signatures] == ["N", '{"loaves": 17}', "S"]
    assert trials.origins["get_bare"] == "north"


@pytest.mark.parametrize("faults", [[429, 503, 429], [404]])
def test_a_postponed_call_or_an_ended_session_runs_once(remote, connect, faults):
    trials = connect(bakery={"url": f"http://127.0.0.1:{remote.server_port}/mcp", "read_only": ["*"]})
    remote.faults += faults
    assert trials.call("get_branch", {}) == "main"
    assert (remote.faults, remote.executed) == ([], 1)


@pytest.mark.parametrize("status", [429, 404, 500])
def test_a_lasting_fault_ends_the_call(remote, connect, status):
    trials = connect(bakery={"url": f"http://127.0.0.1:{remote.server_port}/mcp", "read_only": ["*"]})
    remote.faults += [status] * 20
    assert f"HTTP status {status}" in trials.call("get_branch", {})
    assert len(remote.faults) == {429: 14, 404: 18, 500: 19}[status]


def test_an_editors_variables_are_replaced(tmp_path):
    (file := tmp_path / ".vscode/mcp.json").parent.mkdir()
    (tmp_path / ".env").write_text("OVEN=gas\nBRANCH=south\n", encoding="utf-8-sig")
    server = {
        "command": "python",
        "args": ["${workspaceFolder}${/}server.py"],
        "env": {"BRANCH": "${input:branch}"},
        "envFile": "${workspaceFolder}/.env",
    }
    file.write_text(json.dumps({"inputs": [{"id": "branch", "default": "north"}], "servers": {"a": server}}))
    settings = read_servers(file)["a"]
    assert (settings.args, settings.env) == ([f"{tmp_path}/server.py"], {"OVEN": "gas", "BRANCH": "north"})
    file.write_text(json.dumps({"inputs": [{"id": "branch"}], "servers": {"a": server}}))
    with pytest.raises(ToolkitError, match=r"\$\{input:branch\} has no default.*\$\{env:NAME\}"):
        read_servers(file)
