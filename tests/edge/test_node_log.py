"""Explanations of a program's exit, from real logs of Flower 1.42."""

from __future__ import annotations

from pathlib import Path

import pytest

from symphony_fl.edge.node_log import Connection, last_words, why_node_ended

LOG = """ERROR :     Exit Code: 600
of an earlier start

INFO :      Starting Flower SuperNode
INFO:     Uvicorn running on http://127.0.0.1:46153 (Press CTRL+C to quit)
ERROR :     Exit Code: {code}
{message}

For more information, visit: <https://flower.ai/docs/framework/1.42/en/ref-exit-codes/{code}.html>
INFO:     Finished server process [2555]
"""
FAILED = "Failed to initialize the connection to the SuperLink.\n"


@pytest.mark.parametrize(
    ("code", "message", "told"),
    [
        (600, "SuperLink address (x:0) cannot be parsed.", "cannot be parsed. (Flower's exit code 600)"),
        (305, FAILED + "[code: 2004] Failed to activate SuperNode.", "when it expires, within a minute"),
        (305, FAILED + "Client error '412 Precondition Failed' for url 'https://x'", "copy its node.pub"),
        (305, FAILED + "Client error '401 Unauthorized' for url 'https://x'", "clock is more than 5 s ahead"),
        (
            305,
            FAILED + "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed",
            "pass the network's ca.pem",
        ),
        (305, FAILED + "something new", "connection to the SuperLink. something new"),
    ],
)
def test_a_node_says_why_it_ended(code: int, message: str, told: str) -> None:
    assert told in why_node_ended(LOG.format(code=code, message=message))


def test_routine_log_lines_are_not_reported_as_the_cause() -> None:
    assert last_words("ValueError: no\nINFO:     Finished server process [2555]\n\n") == "ValueError: no"
    assert last_words("INFO :  Starting\n") == ""
    assert why_node_ended("Starting Flower SuperNode\nERROR :     Path does not exist.\n") == (
        "ERROR :     Path does not exist."
    )


def test_each_connection_change_is_reported_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("symphony_fl.edge.node_log.LOOK_SECONDS", 0.0)
    log, told = tmp_path / "node.log", list[str]()
    connection = Connection(log, "server:9092", told.append)
    connection.look()  # there is no log yet
    text = ""
    for line in (
        "INFO :      SuperNode ID: 12",
        "INFO :      Starting Flower SuperNode",
        "WARNING :   Connection attempt failed, retrying in 0.18 seconds",
        "WARNING :   Connection attempt failed, retrying in 0.63 seconds",
        "INFO :      SuperNode ID: 12",
        "WARNING :   Connection attempt failed, retrying in 0.18 seconds",
        "INFO :      Connection successful after 2.1 seconds and 2 tries.",
    ):
        text += line + "\n"
        log.write_text(text)
        connection.look()
    assert [line.partition(" ")[0] for line in told] == ["connected", "no", "connected", "no", "connected"]
    assert told[1] == "no response from the SuperLink at server:9092; retrying"
