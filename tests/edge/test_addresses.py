"""Validation of user-supplied addresses."""

from __future__ import annotations

import socket

import pytest

from symphony_fl.edge.addresses import check_address, check_free
from symphony_fl.storage.private import EdgeError


@pytest.mark.parametrize(
    "value", ["localhost:9092", "a.example:1", "10.0.0.1:65535", "[::1]:9092", "my_host:80"]
)
def test_an_address_has_a_host_and_a_port(value: str) -> None:
    check_address("--superlink", value)


@pytest.mark.parametrize(
    ("value", "why"),
    [
        ("localhost", "the port is missing"),
        (":9092", "the port is missing"),
        ("a:0", "from 1 to 65535"),
        ("a:65536", "from 1 to 65535"),
        ("a:http", "from 1 to 65535"),
        ("a:\u0661", "from 1 to 65535"),
        ("https://a:1", "is not a valid host"),
        ("::1:9092", "is not a valid host"),
        ("a b:1", "is not a valid host"),
    ],
)
def test_a_malformed_address_is_rejected(value: str, why: str) -> None:
    with pytest.raises(EdgeError, match=why) as refused:
        check_address("--superlink", value)
    assert str(refused.value).startswith(f"--superlink {value}: must be HOST:PORT")


def test_a_bind_address_must_be_an_ip_address() -> None:
    check_address("--direct", "0.0.0.0:0", number=True, lowest=0)
    with pytest.raises(EdgeError, match="'localhost' is not a valid IP address"):
        check_address("--direct", "localhost:1", number=True)


def test_a_port_in_use_is_rejected() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(EdgeError, match=f"--port {port}: Address already in use"):
            check_free("127.0.0.1", port)
    check_free("127.0.0.1", port)
