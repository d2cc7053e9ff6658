"""A client of an OpenAI-compatible `chat/completions` endpoint, with a bound on each call's time and size."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx

from symphony_fl.environment import LOOPBACK_HOSTS

MAX_RESPONSE_BYTES = 1 << 16
TIMEOUT = 30.0  # seconds for a whole call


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

    def complete(self, request: Mapping[str, Any], timeout: float = TIMEOUT) -> str:
        """Send a request body without its `model`, and return the reply's text. Raises EndpointError."""
        try:
            # Only asyncio can bound the whole call, and the caller's thread may already run an event loop.
            with ThreadPoolExecutor(1) as pool:
                data = pool.submit(
                    asyncio.run, self._post({"model": self._model, **request}, timeout)
                ).result()
        except (httpx.HTTPError, TimeoutError) as error:
            raise EndpointError(f"the endpoint did not answer ({type(error).__name__})") from None
        try:
            content = json.loads(data)["choices"][0]["message"]["content"]
        except (ValueError, LookupError, TypeError, RecursionError):
            content = None
        if not isinstance(content, str):
            raise EndpointError("the endpoint's response is not a chat completion")
        return content

    async def _post(self, body: Mapping[str, Any], timeout: float) -> bytes:
        """POST a JSON body and return the raw response, within `timeout` seconds in total.

        Raises EndpointError for a status other than 200, or a response above `MAX_RESPONSE_BYTES`.
        """
        async with (
            asyncio.timeout(timeout),
            httpx.AsyncClient(timeout=None, trust_env=not self._is_loopback) as client,
            client.stream("POST", self._url, json=body, headers=self._headers) as response,
        ):
            if response.status_code != 200:
                raise EndpointError(f"the endpoint returned HTTP {response.status_code}")
            data = b""
            async for chunk in response.aiter_raw():
                data += chunk
                if len(data) > MAX_RESPONSE_BYTES:
                    raise EndpointError(f"the endpoint's response exceeds {MAX_RESPONSE_BYTES} bytes")
            return data
