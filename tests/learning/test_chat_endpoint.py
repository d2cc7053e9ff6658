"""Rate limits, errors and reasoning models behind a scripted endpoint on loopback."""

import asyncio
import gzip
import json
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import repeat
from types import SimpleNamespace

import anyio
import pytest

from symphony_fl.config.rows import WRITER_KEY_VARIABLE
from symphony_fl.learning.chat_endpoint import MAX_RETRIES, REASONING_TOKENS, ChatEndpoint, EndpointError
from symphony_fl.sources.databases.selfplay.writers import MAX_TOKENS, EndpointWriter


def reply(content, reason="stop", **fields):
    return 200, {"choices": [{"message": {"content": content, **fields}, "finish_reason": reason}]}, {}


def error(status, message, wait=None):
    return status, {"error": {"message": message}}, {} if wait is None else {"Retry-After": wait}


class Scripted(BaseHTTPRequestHandler):
    def do_POST(self):
        calls, script = self.server.calls, self.server.script
        status, body, headers = script[min(len(calls), len(script) - 1)]
        calls.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.server.last = self
        self.send_response_only(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        with suppress(ConnectionError):
            for chunk in [json.dumps(body).encode()] if isinstance(body, dict) else body:
                self.wfile.write(chunk)


@pytest.fixture
def server(monkeypatch):
    async def skip_wait(seconds):
        server.waits += [seconds] if seconds else []
        await asyncio.sleep(0)

    monkeypatch.setattr(anyio, "sleep", skip_wait)
    monkeypatch.setenv(WRITER_KEY_VARIABLE, "test-key")
    with ThreadingHTTPServer(("127.0.0.1", 0), Scripted) as server:
        server.calls, server.waits = [], []
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def write(server, *script):
    """Ask for two questions. The script's last response repeats."""
    server.script = script
    writer = EndpointWriter(f"http://127.0.0.1:{server.server_port}/v1#big")
    return writer.write(None, None, [SimpleNamespace(question="who")] * 2, 0)


@pytest.mark.parametrize(
    ("status", "header", "seconds"),
    [
        (429, "20", 20),
        (503, "7", 7),
        (503, None, 0),
        (429, "soon", 0),
        (429, "Mon, 01 Jan 2001 00:00:00 GMT", 0),
    ],
)
def test_a_rate_limit_is_waited_out(server, status, header, seconds):
    assert write(server, error(status, "slow down", header), reply("Who?")) == ["Who?"] * 2
    assert len(server.calls) == 3 and sum(server.waits) == pytest.approx(seconds, abs=1)


@pytest.mark.parametrize(
    ("header", "retries"),
    [("1", MAX_RETRIES), ("inf", MAX_RETRIES), ("86400", 0), ("Fri, 01 Jan 2500 00:00:00 GMT", 0)],
)
def test_waits_are_bounded(server, caplog, header, retries):
    assert write(server, reply("Who?"), error(429, "quota used up", header)) == ["Who?", ""]
    assert (len(server.calls), len(server.waits)) == (2 + retries, retries)
    assert "HTTP 429" in caplog.text and "quota used up" in caplog.text


def ask(server, *script, timeout=30.0, path="/v1"):
    server.script = script
    endpoint = ChatEndpoint(f"http://127.0.0.1:{server.server_port}{path}#big", WRITER_KEY_VARIABLE)
    return endpoint.complete({"messages": []}, timeout)


def test_a_wait_beyond_the_time_limit_fails_at_once(server):
    with pytest.raises(EndpointError, match="HTTP 429"):
        ask(server, error(429, "slow down", "60"), timeout=30)
    assert not server.waits


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ((200, repeat(b" " * 4096), {}), "exceeds"),
        ((429, repeat(b" " * 4096), {}), "HTTP 429"),
        (
            (200, [gzip.compress(json.dumps(reply("Who?")[1]).encode())], {"Content-Encoding": "gzip"}),
            "not a chat",
        ),
        ((400, [b"[" * 50_000], {"Content-Type": "text/plain; charset=hex"}), "HTTP 400"),
        ((200, [b"{"], {"Content-Length": "9"}), "did not answer .RemoteProtocolError"),
    ],
)
def test_an_endless_or_malformed_response_is_an_error(server, response, message):
    with pytest.raises(EndpointError, match=message):
        ask(server, response)


@pytest.mark.parametrize("key", ["", "test-key"])
def test_the_settings_of_an_openai_account_are_not_sent(server, monkeypatch, key):
    monkeypatch.setenv(WRITER_KEY_VARIABLE, key)
    for name in ("API_KEY", "ADMIN_KEY", "ORG_ID", "PROJECT_ID"):
        monkeypatch.setenv(f"OPENAI_{name}", "private")
    monkeypatch.setenv("OPENAI_CUSTOM_HEADERS", "X-Token: private\nAuthorization: private")
    assert ask(server, reply("Who?"), path="/v1?api-version=1") == "Who?"
    assert server.last.path == "/v1/chat/completions?api-version=1"
    assert "private" not in str(server.last.headers)
    assert server.last.headers["Authorization"] == (f"Bearer {key}" if key else None)


def test_an_error_body_is_shortened_and_hides_the_key(server, caplog):
    assert write(server, error(401, "test-key is unknown" + "." * 70_000)) == ["", ""]
    assert "*** is unknown" in caplog.messages[-1] and len(caplog.messages[-1]) < 500


def test_rejected_settings_are_replaced_once(server):
    rejections = error(400, "use 'max_completion_tokens'"), error(400, "'temperature' must be 1")
    assert write(server, *rejections, reply("Who?")) == ["Who?"] * 2
    assert len(server.calls) == 4 and server.calls[-1]["max_completion_tokens"] == MAX_TOKENS
    assert not server.calls[-1].keys() & {"max_tokens", "temperature"}


@pytest.mark.parametrize(
    "cut",
    [reply(None, "length"), reply("<think>so", "length"), reply("Wh", "length", reasoning_content="so")],
)
def test_a_reasoning_model_gets_tokens_to_think(server, cut):
    assert write(server, cut, reply("<think>so\nwell</think>\nWho?")) == ["Who?"] * 2
    assert [call["max_tokens"] - MAX_TOKENS for call in server.calls] == [0, *[REASONING_TOKENS] * 2]


@pytest.mark.parametrize(("content", "question"), [("", ""), ("Who?\nI rewrote", "Who?")])
def test_a_cut_off_reply_warns(server, caplog, content, question):
    assert write(server, reply(content, "length")) == [question] * 2
    assert len(server.calls) == 2 and caplog.text.count("finish_reason=length") == 1
