"""Rate limits, errors and reasoning models behind a scripted endpoint on loopback."""

import asyncio
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from symphony_fl.config.rows import WRITER_KEY_VARIABLE
from symphony_fl.learning.chat_endpoint import MAX_RETRIES, REASONING_TOKENS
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
        self.send_response_only(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture
def server(monkeypatch):
    async def skip_wait(seconds, sleep=asyncio.sleep):
        server.waits += [seconds] if seconds else []
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", skip_wait)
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
    ("status", "header", "waits"),
    [(429, "20", [20]), (503, None, [1]), (429, "soon", [1]), (429, "Mon, 01 Jan 2001 00:00:00 GMT", [])],
)
def test_a_rate_limit_is_waited_out(server, status, header, waits):
    assert write(server, error(status, "slow down", header), reply("Who?")) == ["Who?"] * 2
    assert server.waits == waits


@pytest.mark.parametrize(
    ("header", "retries"),
    [("1", MAX_RETRIES), ("86400", 0), ("inf", 0), ("Fri, 01 Jan 2500 00:00:00 GMT", 0)],
)
def test_waits_are_bounded(server, caplog, header, retries):
    assert write(server, reply("Who?"), error(429, "quota used up", header)) == ["Who?", ""]
    assert (len(server.calls), len(server.waits)) == (2 + retries, retries)
    assert "HTTP 429" in caplog.text and "quota used up" in caplog.text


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
