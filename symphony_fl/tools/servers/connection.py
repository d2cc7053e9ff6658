"""One connection to an MCP server, with its process if it has one.

The client is asynchronous and runs on a thread of its own, so a user's tool that hangs cannot block it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import tempfile
import threading
from collections.abc import AsyncIterator, Coroutine
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AsyncExitStack, asynccontextmanager
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import Any

import httpx2
import psutil
import urllib3
from mcp import Client, MCPError, StdioServerParameters, stdio_client, types
from mcp.client.streamable_http import streamable_http_client

from symphony_fl.errors import printable
from symphony_fl.tools.evidence import list_leaves
from symphony_fl.tools.servers.cleanup import Cleanup
from symphony_fl.tools.servers.secrets import Secrets
from symphony_fl.tools.servers.settings import ServerSettings, expand_variables
from symphony_fl.tools.tool import Arguments, ServerError, SessionExpired

START_SECONDS = 120.0  # `npx` and `uvx` may download the server first
STOP_SECONDS = 10.0
MAX_PAGES = 100  # of the list of tools
MAX_RESULT_CHARACTERS = 1 << 20
MAX_RETRIES = 5  # of a request that the server asks to repeat later
COMPARED_VALUES = 200  # of a structured result, with its text
STDERR_BYTES = 4096  # that are read for an error message
SHOWN_CHARACTERS = 400
_THREAD = "symphony-mcp"


@cache
def _get_loop() -> asyncio.AbstractEventLoop:
    """Start the clients' event loop. Their libraries' log records are dropped, since they quote URLs and replies."""
    for name in ("httpx2", *logging.root.manager.loggerDict):
        if name.partition(".")[0] in ("mcp", "client", "httpx2", "httpcore2"):
            logging.getLogger(name).addFilter(lambda record: record.threadName != _THREAD)
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name=_THREAD, daemon=True).start()
    return loop


os.register_at_fork(after_in_child=_get_loop.cache_clear)


class _PatientClient(httpx2.AsyncClient):
    """Repeats a request that the server has postponed. The caller's time limit includes the wait."""

    async def send(self, request: httpx2.Request, **options: Any) -> httpx2.Response:
        for attempt in range(MAX_RETRIES):
            response = await super().send(request, **options)
            delay = response.headers.get("Retry-After")
            is_unavailable = delay and response.status_code == httpx2.codes.SERVICE_UNAVAILABLE
            if not (is_unavailable or response.status_code == httpx2.codes.TOO_MANY_REQUESTS):
                return response
            await response.aclose()
            await asyncio.sleep(urllib3.Retry().parse_retry_after(delay) if delay else 2**attempt)
        return await super().send(request, **options)


class Connection:
    """A started server. Methods raise ServerError and close it, if it stops or does not answer in time.

    Parameters
    ----------
    base : the folder of the settings' file.
    folder : the instance's temporary folder.
    cleanup : is told of the server's process.
    """

    def __init__(self, settings: ServerSettings, base: Path, folder: Path, cleanup: Cleanup) -> None:
        self._cleanup = cleanup
        self._secrets = Secrets(settings)
        self._folder = folder
        self._stderr = tempfile.TemporaryFile("a+")
        self._status = 0  # of the last HTTP response
        self._task: Future[asyncio.Task[Any] | None] = Future()
        self._ended: Future[str] = Future()  # with the reason
        self._stop = asyncio.Event()
        self._ready: Future[Client] = Future()
        asyncio.run_coroutine_threadsafe(self._hold(settings, base), _get_loop())
        self._client: Client = self._wait(self._ready, START_SECONDS)

    @property
    def is_open(self) -> bool:
        return not (self._ended.done() or self._stderr.closed)

    def list_tools(self) -> list[dict[str, Any]]:
        """Return the server's declarations of its tools."""
        tools = []
        cursors: list[str | None] = [None]
        for _ in range(MAX_PAGES):
            page = self._request(self._client.list_tools(cursor=cursors[-1]), START_SECONDS)
            tools += [
                self._secrets.mask(one.model_dump(by_alias=True, exclude_none=True)) for one in page.tools
            ]
            if page.next_cursor in cursors:  # a cursor is opaque, so even an empty one is followed once
                return tools
            cursors.append(page.next_cursor)
        raise self._fail(f"lists more than {MAX_PAGES} pages of tools")

    def call(self, name: str, arguments: Arguments, seconds: float) -> str:
        """Return the text of a tool's result. Raises ValueError if the server reports that the call failed."""
        result = self._request(self._client.call_tool(name, arguments), seconds)
        text = "\n".join(map(_read_block, result.content))
        if result.structured_content is not None and not _has_values(text, result.structured_content):
            text = f"{text}\n{json.dumps(result.structured_content, ensure_ascii=False)}".lstrip()
        if result.is_error:
            raise ValueError(self._clean(text))
        return self._clean(text)

    def close(self) -> None:
        """Disconnect, and stop the server's process."""
        if self._ready.done():
            _get_loop().call_soon_threadsafe(self._stop.set)
        elif task := self._task.result():
            _get_loop().call_soon_threadsafe(task.cancel)
        wait([self._ended], STOP_SECONDS)
        self._stderr.close()

    async def _hold(self, settings: ServerSettings, base: Path) -> None:
        """Keep the client open until `close`. It must be entered and left by one task."""
        self._task.set_result(asyncio.current_task())
        expand = partial(expand_variables, folder=self._folder)
        reason = "closed"
        try:
            async with AsyncExitStack() as stack:
                if settings.url:
                    headers = {key: expand(value) for key, value in settings.headers.items()}
                    hooks = {"response": [self._note_status]}
                    http = _PatientClient(headers=headers, timeout=None, event_hooks=hooks)
                    await stack.enter_async_context(http)
                    transport = streamable_http_client(expand(settings.url), http_client=http)
                else:
                    process = StdioServerParameters(
                        command=os.path.expanduser(expand(settings.command)),
                        args=list(map(expand, settings.args)),
                        env={key: expand(value) for key, value in settings.env.items()},
                        cwd=base / Path(expand(settings.cwd)).expanduser(),
                    )
                    transport = self._start_process(process)
                self._ready.set_result(await stack.enter_async_context(Client(transport)))
                await self._stop.wait()
        except Exception as error:
            reason = _describe_cause(error)
        finally:
            self._ended.set_result(reason)

    @asynccontextmanager
    async def _start_process(self, process: StdioServerParameters) -> AsyncIterator[Any]:
        """Run the server, which leads a process group. The client does not reveal its id."""
        before = set(psutil.Process().children())
        try:
            async with stdio_client(process, self._stderr) as streams:
                if len(started := set(psutil.Process().children()) - before) == 1:
                    self._cleanup.set_group(started.pop().pid)
                yield streams
        finally:
            self._cleanup.set_group(None)

    async def _note_status(self, response: httpx2.Response) -> None:
        if response.request.method == "POST":
            self._status = response.status_code

    def _request(self, request: Coroutine[Any, Any, Any], seconds: float) -> Any:
        """Return the answer to a request. Raises ValueError if the server rejects it."""
        future = asyncio.run_coroutine_threadsafe(request, _get_loop())
        try:
            return self._wait(future, seconds)
        except ServerError:
            future.cancel()
            raise
        except Exception as error:
            if self._status == httpx2.codes.NOT_FOUND:
                raise SessionExpired(str(self._fail("has ended the session"))) from None
            is_closed = isinstance(error, MCPError) and error.code == types.CONNECTION_CLOSED
            if is_closed or self._status > httpx2.codes.BAD_REQUEST or not self.is_open:
                raise self._fail(f"has stopped ({_describe_cause(error)})") from None
            raise ValueError(self._clean(_describe_cause(error))) from None

    def _wait(self, future: Future[Any], seconds: float) -> Any:
        wait([future, self._ended], seconds, FIRST_COMPLETED)
        if future.done():
            return future.result()
        if self._ended.done():
            raise self._fail(f"is not running ({self._ended.result()})")
        raise self._fail(f"did not answer within {seconds:g} s")

    def _fail(self, problem: str) -> ServerError:
        """Close the connection, and return the error with the end of the server's own messages."""
        file = self._stderr.fileno()
        tail = os.pread(file, STDERR_BYTES, max(0, os.fstat(file).st_size - STDERR_BYTES))
        written = self._clean(tail.decode(errors="replace"))[-SHOWN_CHARACTERS:]
        message = self._clean(problem)[:SHOWN_CHARACTERS]
        if self._status >= httpx2.codes.BAD_REQUEST:
            message += f'; HTTP status {self._status}, so check "url" and "headers"'
        if written.strip():
            message += f"; it last wrote: {' '.join(written.split())}"
        self.close()
        return ServerError(printable(message, len(message)))

    def _clean(self, text: str) -> str:
        """Remove the secrets, and the temporary path, which would differ in every episode."""
        masked: str = self._secrets.mask(text.replace(str(self._folder), "."))
        return masked[:MAX_RESULT_CHARACTERS]


def _read_block(block: Any) -> str:
    """Return the text of a result's part, or a placeholder such as [image]."""
    content = getattr(block, "resource", block)
    return str(getattr(content, "text", getattr(content, "uri", f"[{block.type}]")))


def _has_values(text: str, structured: Any) -> bool:
    """Return whether a result's text repeats its structured content, as most servers' does."""
    folded = text.casefold()
    return bool(text) and all(
        any(
            spelling.casefold().strip('"') in folded
            for spelling in (str(leaf), json.dumps(leaf), json.dumps(leaf, ensure_ascii=False))
        )
        for leaf in islice(list_leaves(structured), COMPARED_VALUES)
    )


def _describe_cause(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return str(error) or type(error).__name__
