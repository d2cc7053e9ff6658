"""Training with real MCP servers, over stdio and over HTTP on loopback."""

import json
import logging
import socket
import sys
import threading
from types import SimpleNamespace
from unittest import mock

import notes_server
import psutil
import pytest
import uvicorn
from chat_models import save_chat_model
from clinic import save_rows
from empty_store import empty_store
from episodes import call, plan_episodes, play_scripts
from in_this_process import play
from starlette.responses import Response

import symphony_fl as sf
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.learning.skills import get_skill
from symphony_fl.tools.formats import Turn
from symphony_fl.tools.servers import connection
from symphony_fl.tools.servers.secrets import Secrets
from symphony_fl.tools.servers.settings import ServerSettings, read_servers
from symphony_fl.tools.tool import ToolkitError
from symphony_fl.tools.toolkit import load_toolkit

TOKEN = "made-up-token-4711"
DONE = Turn("Done.")
REWARD = """
def is_written(servers, **columns):
    return [float((one["notes"].folder / "notes.txt").read_text() == "seed:a") for one in servers]
"""


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return save_chat_model(tmp_path_factory.mktemp("model"), "smollm2", says=['act("why")'])


@pytest.fixture(autouse=True)
def token(monkeypatch):
    monkeypatch.setenv("NOTES_TOKEN", TOKEN)


@pytest.fixture
def remote():
    """A server that demands the token, with its `notes`, its `settings` and a way to `stop` it."""
    notes = []
    with mock.patch.object(logging, "basicConfig"):  # the server would configure this process's logging
        app = notes_server.build_server(notes).streamable_http_app()

    async def guard(scope, receive, send):
        is_known = (
            scope["type"] != "http" or (b"authorization", f"Bearer {TOKEN}".encode()) in scope["headers"]
        )
        await (app if is_known else Response(status_code=401))(scope, receive, send)

    def stop():
        server.should_exit = True
        thread.join()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = uvicorn.Server(
            uvicorn.Config(guard, ws="none", log_config=None, timeout_graceful_shutdown=1)
        )
        thread = threading.Thread(target=server.run, args=([listener],), daemon=True)
        thread.start()
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/mcp"
        settings = {"url": url, "headers": {"Authorization": "Bearer ${NOTES_TOKEN}"}}
        yield SimpleNamespace(notes=notes, settings=settings, stop=stop)
        stop()


def save_settings(folder, **settings):
    (folder / "mcp.json").write_text(json.dumps({"mcpServers": {"notes": settings}}))
    return str(folder / "mcp.json")


def plan(model, folder, settings, *overrides, **options):
    rows = [{"prompt": f"Note {n}.", "start": "s", "answer": "Done."} for n in range(30)]
    data = save_rows(folder / "notes.jsonl", rows)
    return plan_episodes(model, [data], *overrides, tools=[save_settings(folder, **settings)], **options)


def run(recipe, *scripts, task=None):
    """Return each episode's results, and all rewards. The user approves all calls of a request `task`."""
    skill = get_skill("notes")
    tasks = [task or skill.get_task(0)] * len(scripts)
    rollout = play_scripts(recipe, tasks, [[*script, DONE] for script in scripts], approve=lambda call: True)
    results = [[text for role, text in one.steps if role == "result"] for one in rollout.episodes]
    return results, [] if task else skill.score(tasks, rollout.texts)[0]


def add(text):
    return call("add", note={"text": text})


def list_processes(word):
    children = [one for one in psutil.Process().children() if one.status() != psutil.STATUS_ZOMBIE]
    return [one for one in children if word in one.cmdline()]


def test_a_reset_isolates_episodes_on_one_server(model, tmp_path, remote):
    recipe = plan(model, tmp_path, remote.settings | {"reset": "clear"})
    results, _ = run(recipe, [add("a"), add("b")], [add("c"), add("d")], [call("clear"), add(1)])
    assert results[:2] == [["s,a", "s,a,b"], ["s,c", "s,c,d"]]
    assert "not found" in results[2][0]
    assert "note.text" in results[2][1]
    assert run(recipe, [add("e")], task=get_skill("notes").request("Hello"))[0] == [["s,c,d,e"]]


def test_only_allowed_tools_are_executed(model, tmp_path, remote):
    with pytest.raises(sf.RecipeError, match=r'add, clear, erase, act.*"disposable": true'):
        plan(model, tmp_path, remote.settings)
    lines = []
    settings = remote.settings | {"allow": ["add"], "disposable": True, "autoApprove": ["erase"]}
    recipe = plan(model, tmp_path, settings, report=lines.append)
    preflight(recipe, lines.append, local=True)
    for line in ("compared   clear, erase, act", "share the effects of add", "no effect here: autoApprove"):
        assert line in "\n".join(lines)
    assert run(recipe, [call("erase")])[0] == [["ok"]]
    assert run(recipe, [call("erase")], task=get_skill("notes").request("Hello"))[0] == [[]]
    assert remote.notes == []


@pytest.mark.parametrize(
    ("settings", "readers"),
    [({}, []), ({"allow": ["*"]}, ["erase"]), ({"allow": ["*"], "read_only": ["act"]}, ["act"])],
)
def test_a_hint_counts_only_with_the_owners_trust(tmp_path, remote, settings, readers):
    toolkit = load_toolkit("", (save_settings(tmp_path, **remote.settings | settings),))
    assert [name for name, access in toolkit.access.items() if access.runs_in_training] == readers


@pytest.mark.integration
def test_neither_allow_nor_fresh_permits_a_write(model, tmp_path):
    (file := tmp_path / "notes.txt").write_text("mine")
    settings = {"command": sys.executable, "args": [notes_server.__file__], "env": {"NOTES_FILE": str(file)}}
    tools = [save_settings(tmp_path, **settings, allow=["add"], tools=["add"], fresh=True)]
    lines = []
    preflight(plan_episodes(model, [], tools=tools), lines.append, local=True)
    assert "cannot protect data outside ${EPISODE_DIR}" in "\n".join(lines)
    assert get_skill("mcp").open_trials().call("add", {"note": {"text": "!"}}) == "ok"
    assert file.read_text() == "mine"


def test_a_hanging_or_stopped_server_costs_episodes(model, tmp_path, remote, caplog, monkeypatch):
    recipe = plan(model, tmp_path, remote.settings | {"disposable": True})
    call_tool = connection.Connection.call

    def shorten(self, name, arguments, seconds):
        return call_tool(self, name, arguments, 0.1 if name == "act" else seconds)

    monkeypatch.setattr(connection.Connection, "call", shorten)
    assert run(recipe, [call("act", how="hang")], [add("a")])[1] == [0, 1]
    assert "mcp.json, server 'notes': did not answer within" in caplog.text
    remote.stop()
    assert run(recipe, [add("a")], [add("b")], [])[1] == [0, 0, 1]


@pytest.mark.integration
def test_fresh_instances_have_their_own_files_and_are_stopped(model, tmp_path, caplog):
    (tmp_path / "seed").mkdir()
    (tmp_path / "seed/notes.txt").write_text("seed:")
    (tmp_path / "judge.py").write_text(REWARD)
    environment = {"NOTES_FILE": "${EPISODE_DIR}/notes.txt", "NOTES_TOKEN": TOKEN}
    settings = {"command": sys.executable, "args": [notes_server.__file__], "env": environment}
    settings |= {"disposable": True, "fresh": True, "files": "seed"}
    recipe = plan(model, tmp_path, settings, rewards=[f"{tmp_path}/judge.py:is_written"])
    results, rewards = run(recipe, [add("a"), call("act", how="crash")], [add("a")], [])
    assert (results, rewards) == ([["a"], ["a"], []], [0, 1, 0])
    assert "it last wrote: bad token ***" in caplog.text
    assert len(list_processes(notes_server.__file__)) == 1
    get_skill("notes").load_toolkit().close()
    assert not list_processes(notes_server.__file__)
    assert (tmp_path / "seed/notes.txt").read_text() == "seed:"


@pytest.mark.integration
def test_a_run_and_its_export_hold_no_secret(model, tmp_path, remote, caplog, capsys, monkeypatch):
    caplog.set_level(logging.INFO)
    overrides = ["tasks.held_out=2", "tasks.validation=0", "tasks.rows.max_turns=2", "tracking.plots=false"]
    overrides += ["learner.steps=1", "learner.prompts=1", "learner.samples=2", "learner.explore=0"]
    settings = remote.settings | {"read_only": ["act"], "headers": {"Authorization": f"Bearer {TOKEN}"}}
    play(
        plan(model, tmp_path, settings, *overrides, f"tracking.uri={empty_store(tmp_path)}"), tmp_path / "run"
    )
    assert main(["export", "--run", str(tmp_path / "run"), "--to", str(tmp_path / "export")]) == 0
    monkeypatch.chdir(tmp_path)
    assert "result: ***" in sf.load("export", tools="mcp.json")("Hello").completion
    files = [one for one in tmp_path.rglob("*") if one.is_file()]
    assert any(b"result: ***" in one.read_bytes() for one in files)
    assert [one.name for one in files if TOKEN.encode() in one.read_bytes()] == ["mcp.json"]
    assert TOKEN not in caplog.text + "".join(capsys.readouterr())
    assert settings["url"] not in caplog.text
    assert parse_bindings([], [], [], tools=["notes=mcp.json"]).tools == {
        "notes": [str(tmp_path / "mcp.json")]
    }


def test_a_wrong_token_or_tool_is_reported(tmp_path, remote):
    for change, message in (({"headers": {}}, "HTTP status 401"), ({"allow": ["ad"]}, "its tools are: add,")):
        with pytest.raises(ToolkitError, match=message):
            load_toolkit("", (save_settings(tmp_path, **remote.settings | change),))


def test_a_server_that_never_answers_is_stopped(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "START_SECONDS", 0.3)
    with pytest.raises(ToolkitError, match="did not answer"):
        load_toolkit("", (save_settings(tmp_path, command="sleep", args=[4711]),))
    assert not list_processes("4711")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({}, 'either "command" or "url"'),
        ({"command": "x", "args": TOKEN}, "'args': .*list$"),
        ({"command": "x", "alow": []}, "did you mean 'allow'"),
        ({"command": "x", "env": {"A": "${SYMPHONY_UNSET}"}}, "SYMPHONY_UNSET is not set"),
        ({"command": "x", "files": "."}, "EPISODE_DIR"),
        ({"url": "x", "type": "sse"}, "Streamable HTTP"),
        ({"url": "x", "fresh": True}, 'needs a "command"'),
        ({"url": "x", "reset": "clear", "disposable": False}, "erases the data"),
        ({"command": "./absent"}, "No such file"),
    ],
)
def test_bad_settings_name_the_server_and_the_fix(tmp_path, settings, message):
    with pytest.raises(ToolkitError, match=f"mcp.json, server 'notes': .*{message}"):
        load_toolkit("", (save_settings(tmp_path, **settings),))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_an_editors_file_is_read(tmp_path, encoding):
    text = '// mine\r\n{"servers": {"a": {"command": "x//y,]", /* b */}, "off": {"disabled": true},}}'
    (tmp_path / "mcp.json").write_text(text, encoding)
    assert {name: one.command for name, one in read_servers(tmp_path / "mcp.json").items()} == {"a": "x//y,]"}


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("AUTH_ENABLED", "true", False),
        ("SKIP_AUTH", "true", False),
        ("AUTH_MODE", "basic", False),
        ("MAX_TOKENS", "4096", False),
        ("KEYBOARD", "dvorak", False),
        ("TZ", "America/Argentina/Buenos_Aires", False),
        ("API_URL", "https://api.example.org/v1", False),
        ("MODEL", "granite-4.0-350m", False),
        ("DB_PW", "made-up-42", True),
        ("PGPASSWORD", "swordfish", True),
        ("SECRET_KEY_BASE", "swordfish", True),
        ("apiKey2", "swordfish", True),
        ("GITHUB", "ghp_madeUp16C7e42F292c", True),
        ("TENANT", "123e4567-e89b-12d3-a456-426614174000", True),
        ("HOOK", "https://hooks.example.org/T0/madeUp16C7e42F292c", True),
    ],
)
def test_secrets_are_masked_and_settings_are_not(name, value, is_secret):
    result = json.dumps({"value": value, "lines": f"a\n{value}", "login": f"app:{value}"})
    masked = Secrets(ServerSettings(env={name: value})).mask(result)
    assert masked == (result.replace(value, "***") if is_secret else result)


def test_a_short_secret_leaves_longer_numbers_intact():
    assert Secrets(ServerSettings(env={"PIN": "1234"})).mask("1234, 912345") == "***, 912345"


def test_secrets_are_found_in_arguments_and_addresses():
    arguments = ["--api-key", "key1", "--token=key2", "db://me:key3@host", "--mode", "plain"]
    settings = ServerSettings(
        args=arguments, env={"STAGE": "production"}, url="x://host/a-long-key-4-in-path"
    )
    masked = Secrets(settings).mask("key1 key2 key3 a-long-key-4-in-path plain production")
    assert masked == "*** *** *** *** plain production"
