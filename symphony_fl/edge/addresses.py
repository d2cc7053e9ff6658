"""Validation of user-supplied addresses, before any program is started with them."""

from __future__ import annotations

import ipaddress
import re
import socket

from symphony_fl.storage.private import EdgeError

HIGHEST_PORT = 65535
_LABEL = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?")


def check_address(option: str, value: str, *, number: bool = False, lowest: int = 1) -> None:
    """Check that a value is HOST:PORT, with IPv6 in brackets. With `number`, the host must be an IP address.

    Pass `lowest=0` if port 0 may request any free port.

    Raises
    ------
    EdgeError
        The value is invalid. The message names the option, the value and the expected format.
    """
    host, colon, port = value.rpartition(":")
    wanted = "IP:PORT" if number else "HOST:PORT"
    if not colon or not host:
        raise EdgeError(f"{option} {value}: must be {wanted}; the port is missing")
    if not (port.isascii() and port.isdigit() and lowest <= int(port) <= HIGHEST_PORT):
        raise EdgeError(f"{option} {value}: must be {wanted} with a port from {lowest} to {HIGHEST_PORT}")
    if not _is_ip(host) and (number or not _is_name(host)):
        raise EdgeError(
            f"{option} {value}: must be {wanted}; {host!r} is not a valid {'IP address' if number else 'host'}"
        )


def check_free(host: str, port: int) -> None:
    """Check that a local port can be bound now.

    Raises
    ------
    EdgeError
        The port is in use, the host is not a local address, or binding needs more privileges.
    """
    if not 1 <= port <= HIGHEST_PORT:
        raise EdgeError(f"--port {port}: must be from 1 to {HIGHEST_PORT}")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as probe:
        # Like a server, treat a port in TIME_WAIT as free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host.strip("[]"), port))
        except OSError as error:
            raise EdgeError(f"--host {host} --port {port}: {error.strerror or error}") from None


def _is_ip(host: str) -> bool:
    """Return whether a host is a bare IPv4 address, or an IPv6 address in brackets."""
    bracketed = host.startswith("[") and host.endswith("]")
    try:
        return ipaddress.ip_address(host[1:-1] if bracketed else host).version == (6 if bracketed else 4)
    except ValueError:
        return False


def _is_name(host: str) -> bool:
    """Return whether a host has the syntax of a DNS name. Underscores and a final dot are allowed."""
    return len(host) <= 253 and all(map(_LABEL.fullmatch, host.removesuffix(".").split(".")))
