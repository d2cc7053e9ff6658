"""The browser and the server for tests of the console."""

import shutil
import socket
import threading
import time
from contextlib import contextmanager

import pytest
import uvicorn

from symphony_fl.gateways.app import create_app
from symphony_fl.gateways.server import configured

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
PATIENCE = 120_000  # milliseconds, on busy machines
needs_browser = pytest.mark.skipif(CHROMIUM is None, reason="no Chromium here")


def ask(page, text, state="completed"):
    """Send a request from the first page, and wait for its state."""
    page.fill("#text", text)
    page.click("form.card button")
    page.locator("article", has_text=text).locator(f".{state}").wait_for()


@contextmanager
def serve(parts, *tls):
    """Yield the address of a gateway on a real port, with TLS if a certificate and its key are given."""
    listening = socket.create_server(("127.0.0.1", 0))
    url = f"{'https' if tls else 'http'}://127.0.0.1:{listening.getsockname()[1]}"
    server = uvicorn.Server(configured(create_app(parts, url), *tls))
    thread = threading.Thread(target=server.run, kwargs={"sockets": [listening]}, daemon=True)
    thread.start()
    while not server.started:
        time.sleep(0.01)
    try:
        yield url
    finally:
        server.should_exit = True
        thread.join()
