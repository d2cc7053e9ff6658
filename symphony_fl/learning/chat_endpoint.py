"""A client of an OpenAI-compatible `chat/completions` endpoint, with a bound on each call's time and size.

The `openai` library sends and retries. It takes 0.7 CPU-seconds to import, so the first call loads it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
from collections.abc import AsyncIterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

import httpx2

from symphony_fl.environment import LOOPBACK_HOSTS
from symphony_fl.errors import printable

if TYPE_CHECKING:
    from openai import AsyncOpenAI

MAX_RESPONSE_BYTES = 1 << 16
TIMEOUT = 30.0  # seconds for a whole call
MAX_RETRIES = 3  # after a rate limit, a server error or a failed connection
MAX_ERROR_CHARS = 300
REASONING_TOKENS = 4096
_SENT_HEADERS = {"host", "accept", "content-type", "content-length", "user-agent"}
_REJECTIONS = {  # a setting -> a pattern of the error with which an endpoint rejects it
    "max_tokens": "max_completion_tokens",
    "temperature": "temperature",
    "seed": r"\bseed\b",
}

logger = logging.getLogger(__name__)


class EndpointError(ValueError):
    """An endpoint is misconfigured or gave no usable answer."""


class ChatEndpoint:
    """A model behind an endpoint.

    Parameters
    ----------
    address : the base URL and the model name, as in `http://127.0.0.1:8000/v1#NAME`.
    key_variable : the environment variable that may hold an API key.

    Raises
    ------
    EndpointError
        The address or the API key is malformed, or the key would travel unencrypted.
    """

    def __init__(self, address: str, key_variable: str) -> None:
        base, _, self._model = address.partition("#")
        try:
            url = httpx2.URL(base)
        except httpx2.InvalidURL:
            url = httpx2.URL()
        if url.userinfo:
            raise EndpointError(f"the URL must not hold credentials; set {key_variable}")
        if not url.host or not self._model or not 0 < (url.port or 80) < 1 << 16:
            raise EndpointError("an endpoint must be given as URL#MODEL, such as https://HOST/v1#NAME")
        self._url = str(url.copy_with(path=f"{url.path.rstrip('/')}/chat/completions"))
        self._is_loopback = url.host in LOOPBACK_HOSTS
        self._headers = {"Accept-Encoding": "identity"}  # see `_limit_body`
        if key := os.environ.get(key_variable, "").strip():
            if not (key.isascii() and key.isprintable()):
                raise EndpointError(f"{key_variable}: must be printable ASCII")
            if url.scheme != "https" and not self._is_loopback:
                raise EndpointError(f"{key_variable} is sent only over https or to loopback")
            self._headers["Authorization"] = f"Bearer {key}"
        self._key = key
        self._extra_tokens = 0
        self._has_warned = False
        self._rejected: set[str] = set()

    def complete(self, request: Mapping[str, Any], timeout: float = TIMEOUT) -> str:
        """Send a request body without its `model`, and return the reply's text. Raises EndpointError.

        Within `timeout` seconds, it waits out rate limits, replaces or drops the settings that a reasoning model
        rejects, and adds `REASONING_TOKENS` to a limit that reasoning used up. Later calls keep these changes.
        """
        import openai

        try:
            # Only asyncio can bound the whole call, and the caller's thread may already run an event loop.
            with ThreadPoolExecutor(1) as pool:
                return pool.submit(asyncio.run, self._call(request, timeout)).result()
        except openai.APIStatusError as error:
            problem = f"the endpoint returned HTTP {error.status_code}"
            text = error.response.text
            detail = printable(text.replace(self._key, "***") if self._key else text, MAX_ERROR_CHARS)
            raise EndpointError(f"{problem}: {detail}" if detail else problem) from None
        except openai.APIConnectionError as error:
            raise EndpointError(f"the endpoint did not answer ({type(error.__cause__).__name__})") from None
        except TimeoutError:
            raise EndpointError("the endpoint did not answer (TimeoutError)") from None

    async def _call(self, request: Mapping[str, Any], timeout: float) -> str:
        """Return the reply's text through a client that lasts for this call and at most `timeout` seconds."""
        from openai import AsyncOpenAI
        from openai.lib import rate_limit_retry_budget

        http_client = httpx2.AsyncClient(
            trust_env=not self._is_loopback,
            event_hooks={"request": [self._replace_headers], "response": [_limit_body]},
        )
        client = AsyncOpenAI(
            base_url=self._url,
            api_key="unused",  # the library requires one; `_replace_headers` sends the real one, if any
            timeout=None,
            max_retries=MAX_RETRIES,
            http_client=http_client,
        )
        with rate_limit_retry_budget(timeout):
            async with client, asyncio.timeout(timeout):
                return await self._complete(client, request)

    async def _complete(self, client: AsyncOpenAI, request: Mapping[str, Any]) -> str:
        """Return the reply's text, after asking again with more tokens if reasoning cut it off."""
        for extra in sorted({self._extra_tokens, REASONING_TOKENS}):
            self._extra_tokens = extra
            limit = {"max_tokens": request["max_tokens"] + extra} if "max_tokens" in request else {}
            text, is_cut, has_reasoned = _read_completion(await self._send(client, {**request, **limit}))
            if not (is_cut and has_reasoned and limit):
                break
        if is_cut:
            problem = "the endpoint's reply was cut off at the token limit (finish_reason=length)"
            if has_reasoned:
                raise EndpointError(f"{problem}; name a model that reasons less")
            if not self._has_warned:
                logger.warning(problem)
            self._has_warned = True
        return text

    async def _send(self, client: AsyncOpenAI, request: Mapping[str, Any]) -> bytes:
        """Return the body of a successful response, after leaving out the settings that the endpoint rejects."""
        from openai import BadRequestError, UnprocessableEntityError

        while True:
            body = {name: value for name, value in request.items() if name not in self._rejected}
            if "max_tokens" in request.keys() - body.keys():
                body["max_completion_tokens"] = request["max_tokens"]
            try:
                return await client.post(self._url, body={"model": self._model, **body}, cast_to=bytes)
            except (BadRequestError, UnprocessableEntityError) as error:
                text = error.response.text
                rejected = {
                    name for name, sign in _REJECTIONS.items() if name in body and re.search(sign, text)
                }
                if not rejected:
                    raise
                self._rejected |= rejected

    async def _replace_headers(self, request: httpx2.Request) -> None:
        """Drop the headers that the library takes from `OPENAI_*` variables, which are meant for another host."""
        for name in request.headers.keys() - _SENT_HEADERS:
            del request.headers[name]
        request.headers.update(self._headers)


class _LimitedStream(httpx2.AsyncByteStream):
    """A response's body, which ends with the chunk that exceeds `MAX_RESPONSE_BYTES`."""

    def __init__(self, stream: httpx2.AsyncByteStream) -> None:
        self._stream = stream

    async def __aiter__(self) -> AsyncIterator[bytes]:
        size = 0
        async for chunk in self._stream:
            yield chunk
            size += len(chunk)
            if size > MAX_RESPONSE_BYTES:
                break

    async def aclose(self) -> None:
        await self._stream.aclose()


async def _limit_body(response: httpx2.Response) -> None:
    """Bound a response before the library reads it. It is never decompressed, which would defeat the bound."""
    response.stream = _LimitedStream(cast(httpx2.AsyncByteStream, response.stream))
    response.headers.pop("Content-Encoding", None)
    response.encoding = "utf-8"


def _read_completion(data: bytes) -> tuple[str, bool, bool]:
    """Return a response's text, whether the token limit cut it off, and whether the model seems to have reasoned."""
    if len(data) > MAX_RESPONSE_BYTES:
        raise EndpointError(f"the endpoint's response exceeds {MAX_RESPONSE_BYTES} bytes")
    with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
        response = json.loads(data)
        choice = response["choices"][0]
        message = choice["message"]
        is_cut = choice.get("finish_reason") == "length"
        text = (message.get("content") or "") if is_cut else message["content"]
        if isinstance(text, str):
            details = (is_cut and (response.get("usage") or {}).get("completion_tokens_details")) or {}
            signs = (
                details.get("reasoning_tokens"),
                message.get("reasoning"),
                message.get("reasoning_content"),
            )
            return text, is_cut, any(signs) or not text.strip() or "think>" in text
    raise EndpointError("the endpoint's response is not a chat completion")
