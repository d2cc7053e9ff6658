"""`symphony gateway`: serves the application with uvicorn."""

from __future__ import annotations

import socket
from pathlib import Path

import uvicorn
from fastapi import FastAPI

from symphony_fl.gateways import log_lines
from symphony_fl.gateways.access import LINK_SECONDS
from symphony_fl.gateways.app import create_app, parts_of
from symphony_fl.gateways.limits.connections import MAX_HEAD, PromptProtocol, most_connections
from symphony_fl.requests.readers import ReaderName
from symphony_fl.serving.device_network import LiveRun

IDLE = 20  # keep-alive timeout in seconds; longer than that of clients
GRACE = 5  # seconds that open connections get at shutdown


def serve(
    folder: Path,
    listening: socket.socket,
    url: str,
    database: str,
    certificate: Path | None,
    key: Path | None,
    *,
    reader: ReaderName = "auto",
    panel: bool = False,
    planner: str = "",
    quote_documents: bool = False,
    on_device: bool = False,
) -> None:
    """Serve the agents of the run in `folder` until the process is stopped.

    Parameters
    ----------
    listening : a bound socket (`listening.py`).
    url : the public URL; "" for the socket's address.
    database, reader, panel, planner, quote_documents, on_device : see `parts_of`.
    certificate, key : PEM files for TLS; both or neither.
    """
    scheme = "http" if certificate is None else "https"
    host, port = listening.getsockname()[:2]
    address = url.rstrip("/") or f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}"
    parts = parts_of(
        folder,
        database,
        reader=reader,
        panel=panel,
        planner=planner,
        quote_documents=quote_documents,
        on_device=on_device,
    )
    if isinstance(parts.run, LiveRun) and not parts.run.trains_on_corrections:
        print("note     devices store corrections, but train on them only in a run with")
        print("         feedback=lessons feedback.demonstrations=sft")
    app = create_app(parts, address)
    listening.listen()  # early connections queue until the server starts
    print(f"gateway  {address}")
    print(f"sign in  {address}/login?link={parts.access.link()}")
    print(f"         the link works once and expires in {LINK_SECONDS // 60} minutes", flush=True)
    log_lines.install()
    uvicorn.Server(configured(app, certificate, key)).run(sockets=[listening])


def configured(app: FastAPI, certificate: Path | None = None, key: Path | None = None) -> uvicorn.Config:
    """Build the uvicorn configuration of a gateway."""
    return uvicorn.Config(
        app,
        http=PromptProtocol,
        ws="none",
        h11_max_incomplete_event_size=MAX_HEAD,
        limit_concurrency=most_connections(),
        log_config=None,
        access_log=False,
        timeout_keep_alive=IDLE,
        ssl_certfile=certificate,
        ssl_keyfile=key,
        timeout_graceful_shutdown=GRACE,
    )
