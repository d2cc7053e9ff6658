"""A planner's model behind an OpenAI-compatible endpoint, which enforces the schema through `response_format`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.learning.chat_endpoint import TIMEOUT, ChatEndpoint, EndpointError
from symphony_fl.requests.planning import Messages, PlanError
from symphony_fl.requests.request import RequestError

API_KEY_VARIABLE = "SYMPHONY_PLANNER_API_KEY"


class EndpointModel:
    """A `CompleteJson` that calls `chat/completions` at `URL#MODEL`. Raises RequestError for a malformed address."""

    def __init__(self, address: str) -> None:
        try:
            self._endpoint = ChatEndpoint(address, API_KEY_VARIABLE)
        except EndpointError as error:
            raise RequestError(f"planner: {error}") from None

    def __call__(self, messages: Messages, schema: Mapping[str, Any], max_tokens: int) -> str:
        """Request a reply in `schema` at temperature 0, and return it unvalidated. Raises PlanError on failure."""
        request = {
            "messages": messages,
            "temperature": 0,
            "max_tokens": max_tokens,
            "response_format": {
                "type": "json_schema",
                "json_schema": {"name": "plan", "strict": True, "schema": schema},
            },
        }
        try:
            return self._endpoint.complete(request, TIMEOUT)
        except EndpointError as error:
            raise PlanError(str(error)) from None
