"""The gateway's socket, bound before any slow imports."""

from __future__ import annotations

import socket
from pathlib import Path

from symphony_fl.storage.private import EdgeError

LOOPBACK = ("127.0.0.1", "::1", "localhost")


def listen(host: str, port: int, certificate: Path | None, key: Path | None) -> socket.socket:
    """Bind a socket; port 0 picks a free one. `certificate` and `key` are PEM files for TLS, both or neither.

    Raises
    ------
    EdgeError
        The port is in use, a file is missing, or a non-loopback address lacks TLS, which would expose
        credentials.
    """
    if (certificate is None) != (key is None):
        raise EdgeError("--certificate, --private-key: must be given together")
    for option, file in (("--certificate", certificate), ("--private-key", key)):
        if file is not None and not file.is_file():
            raise EdgeError(f"{option} {file}: no such file")
    if host not in LOOPBACK and certificate is None:
        raise EdgeError(
            f"--host {host}: is reachable from other machines, so it needs --certificate and --private-key"
        )
    listening = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listening.bind((host, port))
    except OSError as error:
        listening.close()
        raise EdgeError(f"--host {host} --port {port}: {error.strerror or error}") from None
    return listening
