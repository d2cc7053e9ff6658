"""A planner's model behind an OpenAI-compatible endpoint, which enforces the schema through `response_format`."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx

from symphony_fl.environment import LOOPBACK_HOSTS
from symphony_fl.requests.planning import Messages, PlanError
from symphony_fl.requests.request import RequestError

API_KEY_VARIABLE = "SYMPHONY_PLANNER_API_KEY"
MAX_RESPONSE_BYTES = 1 << 16
TIMEOUT = 30.0  # seconds for a whole call


class EndpointModel:
    """A `CompleteJson` that calls `chat/completions`.

    Parameters
    ----------
    address : the base URL and the model name, as in `http://127.0.0.1:8000/v1#NAME`.

    Raises
    ------
    RequestError
        The address or the API key is malformed, or the key would travel unencrypted.
    """

    def __init__(self, address: str) -> None:
        base, _, self._model = address.partition("#")
        try:
            url = httpx.URL(base)
        except httpx.InvalidURL:
            url = httpx.URL()
        if url.userinfo:
            raise RequestError(f"planner: the URL must not hold credentials; set {API_KEY_VARIABLE}")
        if not url.host or not self._model or not 0 < (url.port or 80) < 1 << 16:
            raise RequestError(
                "planner: an endpoint must be given as URL#MODEL, such as https://HOST/v1#NAME"
            )
        self._url = url.copy_with(path=f"{url.path.rstrip('/')}/chat/completions")
        self._is_loopback = url.host in LOOPBACK_HOSTS
        self._headers = {"Accept-Encoding": "identity"}  # the size limit must hold before decompression
        if key := os.environ.get(API_KEY_VARIABLE, "").strip():
            if not (key.isascii() and key.isprintable()):
                raise RequestError(f"{API_KEY_VARIABLE}: must be printable ASCII")
            if url.scheme != "https" and not self._is_loopback:
                raise RequestError(f"planner: {API_KEY_VARIABLE} is sent only over https or to loopback")
            self._headers["Authorization"] = f"Bearer {key}"

    def __call__(self, messages: Messages, schema: Mapping[str, Any], max_tokens: int) -> str:
        body = {
            "model": self._model,
            "messages": messages,
            "temperature": 0,
            "max_tokens": max_tokens,
            "response_format": {
                "type": "json_schema",
                "json_schema": {"name": "plan", "strict": True, "schema": schema},
            },
        }
        try:
            # Only asyncio can bound the whole call, and the caller's thread may already run an event loop.
            with ThreadPoolExecutor(1) as pool:
                data = pool.submit(asyncio.run, self._post(body)).result()
        except (httpx.HTTPError, TimeoutError) as error:
            raise PlanError(f"the endpoint did not answer ({type(error).__name__})") from None
        try:
            content = json.loads(data)["choices"][0]["message"]["content"]
        except (ValueError, LookupError, TypeError, RecursionError):
            content = None
        if not isinstance(content, str):
            raise PlanError("the endpoint's response is not a chat completion")
        return content

    async def _post(self, body: Mapping[str, Any]) -> bytes:
        async with (
            asyncio.timeout(TIMEOUT),
            httpx.AsyncClient(timeout=None, trust_env=not self._is_loopback) as client,
            client.stream("POST", self._url, json=body, headers=self._headers) as response,
        ):
            if response.status_code != 200:
                raise PlanError(f"the endpoint returned HTTP {response.status_code}")
            data = b""
            async for chunk in response.aiter_raw():
                data += chunk
                if len(data) > MAX_RESPONSE_BYTES:
                    raise PlanError(f"the endpoint's response exceeds {MAX_RESPONSE_BYTES} bytes")
            return data
