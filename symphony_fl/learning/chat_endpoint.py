"""A client of an OpenAI-compatible `chat/completions` endpoint, with a bound on each call's time and size."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import re
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any

import httpx

from symphony_fl.environment import LOOPBACK_HOSTS
from symphony_fl.errors import printable

MAX_RESPONSE_BYTES = 1 << 16
TIMEOUT = 30.0  # seconds for a whole call
MAX_RETRIES = 3  # after HTTP 429 or 503
MAX_ERROR_CHARS = 300
REASONING_TOKENS = 4096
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
            url = httpx.URL(base)
        except httpx.InvalidURL:
            url = httpx.URL()
        if url.userinfo:
            raise EndpointError(f"the URL must not hold credentials; set {key_variable}")
        if not url.host or not self._model or not 0 < (url.port or 80) < 1 << 16:
            raise EndpointError("an endpoint must be given as URL#MODEL, such as https://HOST/v1#NAME")
        self._url = url.copy_with(path=f"{url.path.rstrip('/')}/chat/completions")
        self._is_loopback = url.host in LOOPBACK_HOSTS
        self._headers = {"Accept-Encoding": "identity"}  # the size limit must hold before decompression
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
        try:
            # Only asyncio can bound the whole call, and the caller's thread may already run an event loop.
            with ThreadPoolExecutor(1) as pool:
                call = asyncio.wait_for(self._complete(request, time.monotonic() + timeout), timeout)
                return pool.submit(asyncio.run, call).result()
        except (httpx.HTTPError, TimeoutError) as error:
            raise EndpointError(f"the endpoint did not answer ({type(error).__name__})") from None

    async def _complete(self, request: Mapping[str, Any], deadline: float) -> str:
        """Return the reply's text, after asking again with more tokens if reasoning cut it off."""
        for extra in sorted({self._extra_tokens, REASONING_TOKENS}):
            self._extra_tokens = extra
            limit = {"max_tokens": request["max_tokens"] + extra} if "max_tokens" in request else {}
            text, is_cut, has_reasoned = _read_completion(await self._send({**request, **limit}, deadline))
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

    async def _send(self, request: Mapping[str, Any], deadline: float) -> bytes:
        """Return the body of a successful response. `deadline` is a `time.monotonic` value that no wait may pass."""
        retries = 0
        while True:
            body = {name: value for name, value in request.items() if name not in self._rejected}
            if "max_tokens" in request.keys() - body.keys():
                body["max_completion_tokens"] = request["max_tokens"]
            response, data = await self._post({"model": self._model, **body})
            if (status := response.status_code) == 200:
                return data
            text = data.decode(errors="replace")
            rejected = {name for name, sign in _REJECTIONS.items() if name in body and re.search(sign, text)}
            if status in (400, 422) and rejected:
                self._rejected |= rejected
                continue
            problem = f"the endpoint returned HTTP {status}"
            if status in (429, 503) and retries < MAX_RETRIES:
                seconds = _read_delay(response.headers.get("Retry-After", ""), default=2.0**retries)
                if seconds < deadline - time.monotonic():
                    retries += 1
                    await asyncio.sleep(seconds)
                    continue
                problem += f", and a wait of {seconds:.0f} s exceeds the time limit"
            detail = printable(text.replace(self._key, "***") if self._key else text, MAX_ERROR_CHARS)
            raise EndpointError(f"{problem}: {detail}" if detail else problem)

    async def _post(self, body: Mapping[str, Any]) -> tuple[httpx.Response, bytes]:
        """POST JSON, and return the response with its raw body.

        Above `MAX_RESPONSE_BYTES`, an error's body is cut, and a successful response raises EndpointError.
        """
        async with (
            httpx.AsyncClient(timeout=None, trust_env=not self._is_loopback) as client,
            client.stream("POST", self._url, json=body, headers=self._headers) as response,
        ):
            data = b""
            async for chunk in response.aiter_raw():
                data += chunk
                if len(data) > MAX_RESPONSE_BYTES:
                    if response.status_code != 200:
                        break
                    raise EndpointError(f"the endpoint's response exceeds {MAX_RESPONSE_BYTES} bytes")
            return response, data


def _read_completion(data: bytes) -> tuple[str, bool, bool]:
    """Return a response's text, whether the token limit cut it off, and whether the model seems to have reasoned."""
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


def _read_delay(header: str, default: float) -> float:
    """Return the seconds that a `Retry-After` header gives as a number or a date, or else `default`."""
    with suppress(ValueError):
        return max(0.0, float(header))
    with suppress(ValueError, OverflowError):
        return max(0.0, parsedate_to_datetime(header).timestamp() - time.time())
    return default
