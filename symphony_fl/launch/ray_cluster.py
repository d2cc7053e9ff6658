"""The existing Ray cluster that simulations use when `SYMPHONY_RAY_ADDRESS` is set.

`RAY_ADDRESS` is not followed, because it is often set for other work and a cluster needs shared directories.
"""

from __future__ import annotations

import os
import socket
from pathlib import Path

ADDRESS = "SYMPHONY_RAY_ADDRESS"
CONNECT_SECONDS = 5.0


class RayClusterError(ValueError):
    """The cluster cannot be used; the message names the variable and the fix."""


def read_cluster_address() -> str:
    """Return the head node's HOST:PORT, or an empty string to start a private Ray."""
    return os.environ.get(ADDRESS, "").strip()


def check_cluster(address: str) -> None:
    """Raise RayClusterError unless token authentication is configured and the head node accepts connections."""
    host, _, port = address.rpartition(":")
    if not host or "/" in host or not port.isdecimal() or not 0 < int(port) < 1 << 16:
        raise RayClusterError(
            f"{ADDRESS} = {address!r:.80}: must be the head node's HOST:PORT, as in 10.0.0.1:6379"
        )
    token_file = Path(os.environ.get("RAY_AUTH_TOKEN_PATH") or Path.home() / ".ray" / "auth_token")
    if os.environ.get("RAY_AUTH_MODE") != "token" or not (
        os.environ.get("RAY_AUTH_TOKEN") or token_file.is_file()
    ):
        raise RayClusterError(
            f"{ADDRESS}: needs RAY_AUTH_MODE=token and the cluster's token in RAY_AUTH_TOKEN or {token_file}; "
            "without them, anyone who reaches the cluster can run code on it"
        )
    try:
        socket.create_connection((host.strip("[]"), int(port)), CONNECT_SECONDS).close()
    except OSError as error:
        raise RayClusterError(
            f"{ADDRESS} = {address!r}: no Ray head node answers ({error}); run `ray start --head`"
        ) from None
