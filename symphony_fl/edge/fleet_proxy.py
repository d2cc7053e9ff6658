"""A network's public port: it accepts the nine requests a device makes, from admitted devices, and nothing else.

    python -m symphony_fl.edge.fleet_proxy --listen HOST:PORT --superlink HOST:PORT ...

Flower serves nodes, operators, ServerApps and its documentation on one port, and reads each request in full
before it authenticates the sender. The SuperLink therefore listens only on loopback, and this proxy on the
operator's port. It verifies the signature of each request listed below (`admitted.py`) and streams it on,
with all sizes bounded (`wire.py`). Any other request is rejected, counted, and logged by name. Invited
devices can request admission (`invitations.py`).
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import signal
import socket
import ssl
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import h11
import httpx

from symphony_fl.edge.admitted import Admitted, NotAdmitted
from symphony_fl.edge.invitations import AUTHORITY_PATH, JOIN_PATH, MAX_JOIN, Invitations, NotInvited
from symphony_fl.edge.wire import PIECE, STALL_SECONDS, Crowd, Gone, Refused, RejectionCounter, Wire, group
from symphony_fl.launch.credential import FLEET_HEADER
from symphony_fl.storage.private import EdgeError, private_file

FLEET = "/v1/fleet/"
REQUESTS = (
    "activate-node",
    "deactivate-node",
    "send-node-heartbeat",
    "pull-messages",
    "push-messages",
    "get-run",
    "push-object",
    "pull-object",
    "confirm-message-received",
)
PATHS = frozenset((FLEET + name).encode() for name in REQUESTS)
JOINING = (AUTHORITY_PATH.encode(), JOIN_PATH.encode())
MAX_BODY = 8 << 20  # maximum bytes per request; Flower splits arrays into objects of 5 MiB
FIRST_SECONDS = 10.0  # timeout for the TLS handshake and the first request's headers
IDLE_SECONDS = 30.0  # timeout for the next request's headers
REQUESTS_EACH, REQUESTS_ALL = 16, 128  # concurrent requests: per key, and in total
OPEN_FILES = 8192
HOP_BY_HOP = {b"connection", b"keep-alive", b"transfer-encoding", b"upgrade", b"server", b"date"}
TIMES = httpx.Timeout(connect=5.0, read=120.0, write=30.0, pool=10.0)
LIMITS = httpx.Limits(max_connections=REQUESTS_ALL, max_keepalive_connections=32, keepalive_expiry=2.0)


class FleetProxy:
    """An authenticating reverse proxy for the SuperLink's Fleet API.

    Parameters
    ----------
    superlink : a client whose base URL is the SuperLink's address.
    token : the proxy's credential at the SuperLink.
    admitted : the devices whose requests are forwarded.
    invitations : admits new devices.
    say : called with a message for each reported rejection.
    """

    def __init__(
        self,
        superlink: httpx.AsyncClient,
        token: str,
        admitted: Admitted,
        invitations: Invitations,
        say: Callable[[str], None],
    ) -> None:
        self.superlink = superlink
        self.admitted = admitted
        self.invitations = invitations
        self.crowd = Crowd()
        self.tally = RejectionCounter(say)
        self._proxy_headers = [(FLEET_HEADER, token.encode()), (b"accept-encoding", b"identity")]
        self._in_flight: Counter[bytes] = Counter()

    async def listen(self, listener: socket.socket, context: ssl.SSLContext) -> None:
        """Accept and serve connections until cancelled."""
        loop = asyncio.get_running_loop()
        tasks: set[asyncio.Task[None]] = set()
        while True:
            try:
                client_socket, peer = await loop.sock_accept(listener)
            except OSError as error:  # temporarily out of file descriptors
                self.tally.count("not_accepted", "anybody", str(error))
                await asyncio.sleep(0.1)
                continue
            address = group(str(peer[0]))
            if not self.crowd.enter(address):
                self.tally.count("too_many_connections", address)
                client_socket.close()
                continue
            task = loop.create_task(self._serve_connection(client_socket, address, context))
            tasks.add(task)
            task.add_done_callback(tasks.discard)

    async def _serve_connection(
        self, client_socket: socket.socket, address: str, context: ssl.SSLContext
    ) -> None:
        """Serve one TLS connection: a single join request, or the Fleet requests of one admitted key until it is idle.

        A rejected request is counted, answered with an error and ends the connection. Its slot is always released.
        """
        key: bytes | None = None
        wire: Wire | None = None
        orderly = False
        try:
            async with asyncio.timeout(FIRST_SECONDS):
                wire = await _handshake(client_socket, context)
                request = await wire.head()
            if request.target in JOINING:
                await self._handle_join(wire, request)
                orderly = True
                return
            while True:
                signer = self._authenticate(request)
                if key is None and self.crowd.know(address, signer):
                    key = signer
                if signer != key:
                    raise Refused("too_many_connections_of_a_key", 503)
                await self._forward(wire, request, signer)
                orderly = True
                if not wire.next():
                    return
                async with asyncio.timeout(IDLE_SECONDS):
                    request = await wire.head()
                orderly = False
        except Refused as refusal:
            orderly = False  # abort instead of waiting for a rejected peer
            self.tally.count(refusal.name, address, refusal.what)
            if wire is not None:
                await wire.refuse(refusal)
        except TimeoutError:
            if key is None:  # an idle authenticated device is not an error
                self.tally.count("head_too_slow", address)
        except Gone, OSError:  # includes ssl.SSLError
            pass
        finally:
            self.crowd.leave(address, key)
            if wire is not None and orderly:
                wire.writer.close()
            elif wire is not None:  # a failed handshake closes its own socket
                wire.writer.transport.abort()

    async def _handle_join(self, wire: Wire, request: h11.Request) -> None:
        """Serve the network's certificate, or admit an invited key. Reject any other request."""
        response_body = b""
        if (request.method, request.target) == (b"GET", AUTHORITY_PATH.encode()):
            response_body = self.invitations.authority
        elif (request.method, request.target) == (b"POST", JOIN_PATH.encode()):
            async with asyncio.timeout(FIRST_SECONDS):
                body = b"".join([chunk async for chunk in wire.body(MAX_JOIN)])
            try:
                self.invitations.accept(body)
            except NotInvited as error:
                raise Refused(str(error), 403) from None
        else:
            raise Refused("not_on_the_list", 404, f"{request.method.decode()} {request.target.decode()}")
        headers = [("content-length", str(len(response_body))), ("connection", "close")]
        await wire.send(h11.Response(status_code=200, headers=headers))
        await wire.send(h11.Data(data=response_body))
        await wire.send(h11.EndOfMessage())

    def _authenticate(self, request: h11.Request) -> bytes:
        """Validate a request's path, signature and declared size, and return the signer's key. Raises `Refused`."""
        if request.method != b"POST" or request.target not in PATHS:
            raise Refused("not_on_the_list", 404, f"{request.method.decode()} {request.target.decode()}")
        try:
            signer = self.admitted.signer(list(request.headers))
        except NotAdmitted as error:
            raise Refused(error.name, error.status) from None
        for name, value in request.headers:
            if name == b"content-length" and int(value) > MAX_BODY:
                raise Refused("body_too_large", 413)
        return signer

    async def _forward(self, wire: Wire, request: h11.Request, key: bytes) -> None:
        """Stream a request that `key` signed to the SuperLink, and the response back.

        Raises `Refused` with a 5xx status if too many requests are in flight or the SuperLink fails. That error
        reaches the device only if no response began.
        """
        if self._in_flight[key] >= REQUESTS_EACH or self._in_flight.total() >= REQUESTS_ALL:
            raise Refused("too_many_requests", 503)
        self._in_flight[key] += 1
        content = wire.body(MAX_BODY)
        try:
            async with self.superlink.stream(
                "POST", request.target.decode(), headers=self._build_headers(request), content=content
            ) as response:
                headers = [item for item in response.headers.raw if item[0].lower() not in HOP_BY_HOP]
                await wire.send(h11.Response(status_code=response.status_code, headers=headers))
                async for chunk in response.aiter_raw(PIECE):
                    await wire.send(h11.Data(data=chunk))
                await wire.send(h11.EndOfMessage())
        except httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout:
            raise Refused("superlink_away", 503) from None
        except httpx.TimeoutException:
            raise Refused("superlink_too_slow", 504) from None
        except httpx.HTTPError, h11.LocalProtocolError:
            raise Refused("superlink_broke_off", 502) from None
        finally:
            await content.aclose()
            self._in_flight[key] -= 1
            self._in_flight += Counter()  # drops zero counts

    def _build_headers(self, request: h11.Request) -> list[tuple[bytes, bytes]]:
        """Build the upstream headers: Flower's, those that describe the body, and the proxy's own."""
        forwarded = [
            (name, value)
            for name, value in request.headers
            if name in (b"content-type", b"accept") or name.startswith(b"flwr-")
        ]
        chunked = any(name == b"transfer-encoding" for name, _ in request.headers)
        length = [item for item in request.headers if item[0] == b"content-length" and not chunked]
        return [*forwarded, *length, *self._proxy_headers]


async def _handshake(client_socket: socket.socket, context: ssl.SSLContext) -> Wire:
    """Perform the server's TLS handshake on an accepted socket, within `FIRST_SECONDS`."""
    loop = asyncio.get_running_loop()
    reader = asyncio.StreamReader(limit=PIECE, loop=loop)
    protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
    transport, _ = await loop.connect_accepted_socket(
        lambda: protocol,
        client_socket,
        ssl=context,
        ssl_handshake_timeout=FIRST_SECONDS,
        ssl_shutdown_timeout=STALL_SECONDS,
    )
    return Wire(reader, asyncio.StreamWriter(transport, protocol, reader, loop))


async def serve(options: argparse.Namespace) -> None:
    """Run the proxy until SIGTERM or Ctrl-C."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(options.certificate, options.key)
    host, _, port = options.listen.rpartition(":")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    token = private_file(options.credential, None).decode()
    trusted = ssl.create_default_context(cafile=str(options.superlink_authority))
    with socket.create_server((host.strip("[]"), int(port)), family=family, backlog=256) as listener:
        listener.setblocking(False)
        async with httpx.AsyncClient(
            base_url=f"https://{options.superlink}",
            verify=trusted,
            timeout=TIMES,
            limits=LIMITS,
            trust_env=False,
        ) as superlink:
            invitations = Invitations(options.nodes.parent, options.authority.read_bytes())
            proxy = FleetProxy(superlink, token, Admitted(options.nodes), invitations, _print_line)
            task = asyncio.ensure_future(proxy.listen(listener, context))
            for signum in (signal.SIGTERM, signal.SIGINT):
                asyncio.get_running_loop().add_signal_handler(signum, task.cancel)
            _print_line(
                f"forwarding requests of admitted devices from {options.listen} to {options.superlink}"
            )
            with suppress(asyncio.CancelledError):
                await task


def main() -> int:
    """Parse the command line, run the proxy, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else None)
    parser.add_argument("--listen", metavar="HOST:PORT", required=True)
    parser.add_argument(
        "--certificate",
        metavar="FILE",
        type=Path,
        required=True,
        help="TLS certificate presented to devices.",
    )
    parser.add_argument(
        "--key", metavar="FILE", type=Path, required=True, help="Private key of the certificate."
    )
    parser.add_argument(
        "--authority",
        metavar="FILE",
        type=Path,
        required=True,
        help="Certificate of the signing authority.",
    )
    parser.add_argument("--superlink", metavar="HOST:PORT", required=True)
    parser.add_argument("--superlink-authority", metavar="FILE", type=Path, required=True)
    parser.add_argument(
        "--credential",
        metavar="FILE",
        type=Path,
        required=True,
        help="Credential presented to the SuperLink.",
    )
    parser.add_argument(
        "--nodes", metavar="DIR", type=Path, required=True, help="Directory of admitted public keys."
    )
    options = parser.parse_args()
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = OPEN_FILES if hard_limit == resource.RLIM_INFINITY else min(OPEN_FILES, hard_limit)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard_limit))
    try:
        asyncio.run(serve(options))
    except (EdgeError, OSError) as error:  # includes ssl.SSLError
        print(f"Error: {error}", file=sys.stderr)
        return 1
    return 0


def _print_line(line: str) -> None:
    print(line, flush=True)


if __name__ == "__main__":
    sys.exit(main())
