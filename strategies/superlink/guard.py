"""Flower's SuperLink, which requires a credential from every client, also on loopback.

    python -m strategies.superlink.guard --operator FILE [--fleet FILE] -- ...    the options of `flower-superlink`
    python -m strategies.superlink.guard --check

Without Flower's commercial accounts, its SuperLink takes commands from any client that reaches its port: on loopback,
every user of the machine and every program. This module wraps its application before it is served. No part of it is
reached, and no body is read, without one of these:

    control    the operators' credential, which `flwr` sends as it would an account's token
    fleet      the proxy's credential (`symphony_fl/edge/fleet_proxy.py`), besides the node's own signature
    runtime    a running task's token; to acquire one, Flower's own secret, which Flower checks
    health     none; it reveals nothing

Everything else, the documentation included, is not served. This file uses the Flower internals that `known` imports, as
listed in `clients/flower_patches/internals.py`. If this version of Flower differs from the known one, nothing is
started, and no option overrides that.
"""

from __future__ import annotations

import argparse
import hmac
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import uvicorn
from starlette.concurrency import run_in_threadpool
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from clients.flower_patches.internals import UnknownFlower, check_shapes
from symphony_fl.launch.credential import FLEET_HEADER
from symphony_fl.storage.private import EdgeError, private_file

CONTROL = "/v1/control/"
FLEET = "/v1/fleet/"
RUNTIME = "/v1/runtime/"
ACQUIRE = RUNTIME + "acquire-task"

# Body size limits in bytes
MAX_ACQUIRE = 64 << 10
MAX_RUNTIME = 64 << 20

GRPC = ("FLWR_INTERNAL_GRPC_CONTROL_API", "FLWR_INTERNAL_GRPC_FLEET_API")  # would open unguarded ports


class Guard:
    """ASGI middleware that passes only requests with the credential that their route requires.

    Parameters
    ----------
    app : Flower's application
    operator : the operators' credential
    fleet : the proxy's credential; None if no nodes are served
    is_task : returns whether a token belongs to a running task
    """

    def __init__(
        self, app: ASGIApp, operator: bytes, fleet: bytes | None, is_task: Callable[[str], bool]
    ) -> None:
        self.app = app
        self.operator = b"Bearer " + operator
        self.fleet = fleet
        self.is_task = is_task

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward an authorized ASGI request to Flower, or reply with an error and close the connection unread."""
        if scope["type"] == "lifespan":
            await self.app(scope, receive, send)
            return
        status = await self._check_request(scope) if scope["type"] == "http" else 404
        if status is None:
            await self.app(scope, receive, send)
            return
        # Close the connection, so that the rest of the request is not read.
        response = JSONResponse({"detail": "refused"}, status, {"connection": "close"})
        await response(scope, receive, send)

    async def _check_request(self, scope: Scope) -> int | None:
        """Return the HTTP status that rejects a request, or None to allow it. Reads only its path and headers."""
        path = scope["path"]
        method = scope["method"]
        headers = [(name.lower(), value) for name, value in scope["headers"]]
        if path == "/health" and method in ("GET", "HEAD"):
            return 413 if _read_content_length(headers) else None
        if method != "POST":
            return 404
        if path.startswith(CONTROL):
            return (
                None
                if _matches_credential(_get_unique_header(headers, b"authorization"), self.operator)
                else 401
            )
        if path.startswith(FLEET) and self.fleet is not None:
            return None if _matches_credential(_get_unique_header(headers, FLEET_HEADER), self.fleet) else 401
        if path.startswith(RUNTIME):
            return await self._check_runtime_request(path, headers)
        return 404

    async def _check_runtime_request(self, path: str, headers: list[tuple[bytes, bytes]]) -> int | None:
        """Return the HTTP status that rejects a runtime API request, or None to allow it.

        It needs a declared length within the limit and, unless it acquires a task, a running task's token.
        """
        length = _read_content_length(headers)
        if length is None:
            return 411
        if path == ACQUIRE:
            return 413 if length > MAX_ACQUIRE else None
        token = _get_unique_header(headers, b"flwr-task-token")
        if token is None or not await run_in_threadpool(self.is_task, token.decode("latin-1")):
            return 401
        return 413 if length > MAX_RUNTIME else None


@dataclass(frozen=True)
class Flower:
    """The Flower internals that the guard uses."""

    configuration: Callable[[], Any]
    create_app: Callable[..., Any]
    lifespan: type
    log_config: Callable[[int], dict[str, Any]]
    log_level: int


def known() -> Flower:
    """Check Flower's internals and return them.

    Raises
    ------
    UnknownFlower
        Another version, or a name or argument is missing.
    """
    check_shapes("superlink")
    from clients.flower_patches.pinned_superlink import (
        SuperLinkLifespan,
        console_handler,
        create_app,
        get_uvicorn_log_config,
        parse_config,
    )

    return Flower(
        parse_config,
        create_app,
        SuperLinkLifespan,
        get_uvicorn_log_config,
        console_handler.level,
    )


def guarded(flower: Flower, config: Any, operator: bytes, fleet: bytes | None) -> Guard:
    """Create Flower's application and wrap it in a guard.

    `operator` is the operators' bearer token. `fleet` is the proxy's credential, or None if no nodes are served.

    Raises
    ------
    UnknownFlower
        Flower did not adopt the secret that protects task acquisition.
    """
    app = flower.create_app(config, flower.lifespan)
    if not config.superexec_auth_secret or app.state.superexec_auth_secret != config.superexec_auth_secret:
        raise UnknownFlower(
            "--superexec-auth-secret-file: Flower is not using this secret, so anyone could claim a task"
        )
    factory = app.state.runtime_state_factory
    return Guard(app, operator, fleet, lambda token: factory.state().get_task_by_token(token) is not None)


def main() -> int:
    """Serve the guarded SuperLink, or only verify Flower with --check. Return 3 if the setup is unsupported."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else None)
    parser.add_argument("--operator", metavar="FILE", type=Path, help="File with the operator credential.")
    parser.add_argument(
        "--fleet",
        metavar="FILE",
        type=Path,
        help="File with the proxy credential. Required for nodes to connect.",
    )
    parser.add_argument(
        "--check",
        action="store_true",
        help="Check that the installed Flower version is supported, then exit.",
    )
    cut = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    options = parser.parse_args(sys.argv[1:cut])
    sys.argv = ["flower-superlink", *sys.argv[cut + 1 :]]
    try:
        flower = known()
        if options.check:
            check_shapes("executor")
            return 0
        if options.operator is None:
            raise EdgeError("--operator: missing")
        unguarded = [name for name in GRPC if os.environ.get(name)]
        if unguarded:
            raise EdgeError(f"{unguarded[0]}: must not be set, because it opens an unauthenticated port")
        operator = private_file(options.operator, None)
        fleet = None if options.fleet is None else private_file(options.fleet, None)
        config = flower.configuration()
        app = guarded(flower, config, operator, fleet)
    except (UnknownFlower, EdgeError) as error:
        print(f"Error: {error}", file=sys.stderr)
        return 3
    uvicorn.run(
        app,
        host=config.host,
        port=config.port,
        log_config=flower.log_config(flower.log_level),
        ssl_certfile=config.ssl_certfile,
        ssl_keyfile=config.ssl_keyfile,
        proxy_headers=False,
    )
    return 0


def _get_unique_header(headers: list[tuple[bytes, bytes]], wanted: bytes) -> bytes | None:
    """Return the value of the header named `wanted` (case-sensitive) if it occurs exactly once."""
    values = [value for name, value in headers if name == wanted]
    return values[0] if len(values) == 1 else None


def _read_content_length(headers: list[tuple[bytes, bytes]]) -> int | None:
    """Return the declared body length in bytes, or None if it is missing, invalid or chunked."""
    if any(name == b"transfer-encoding" for name, _ in headers):
        return None
    value = _get_unique_header(headers, b"content-length")
    return int(value) if value is not None and value.isdigit() and len(value) < 16 else None


def _matches_credential(presented: bytes | None, expected: bytes) -> bool:
    """Return whether a credential was presented and is the expected one, comparing in constant time."""
    return presented is not None and hmac.compare_digest(presented, expected)


if __name__ == "__main__":
    sys.exit(main())
