"""OpenAI's chat completions, so that programs which speak them already can ask this network.

A clarifying question is an ordinary answer; the next message of the user answers it. Nothing is kept between calls:
the messages say what was asked back.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any, Literal

from fastapi import APIRouter
from fastapi.responses import StreamingResponse
from pydantic import BaseModel, Field, StrictBool

from symphony_fl.gateways.context import Gateway, Requester
from symphony_fl.gateways.desk import Desk
from symphony_fl.gateways.problems import Refused, documented
from symphony_fl.gateways.store import Entry
from symphony_fl.gateways.views import view_of
from symphony_fl.requests.orchestrator import MAX_QUESTIONS, Orchestrator
from symphony_fl.requests.request import MAX_TEXT, Request, RequestError

MODEL = "symphony"
READ_BACK = 4 * MAX_TEXT  # characters of a conversation that may clarify a request
STREAMED: dict[int | str, dict[str, Any]] = {
    200: {"content": {"text/event-stream": {}, "application/json": {}}}
}

router = APIRouter(prefix="/v1", tags=["chat completions"])


class TextPart(BaseModel):
    """A part of a message; only text is supported."""

    type: Literal["text"]
    text: str


class ChatMessage(BaseModel):
    """A chat message in the OpenAI format."""

    role: Literal["system", "developer", "user", "assistant"]
    content: str | list[TextPart]

    @property
    def text(self) -> str:
        """All of it as one text."""
        content = self.content
        return content if isinstance(content, str) else "\n".join(part.text for part in content)


class ChatRequest(BaseModel):
    """A chat completion request. Sampling options are ignored.

    The text length limit applies only to the user's request, not to system prompts or the conversation history.
    """

    model: str = Field(MODEL, max_length=200)
    messages: list[ChatMessage] = Field(min_length=1)
    stream: StrictBool = False


class Model(BaseModel):
    """A model in the OpenAI format."""

    id: str = MODEL
    object: Literal["model"] = "model"
    created: int = 0
    owned_by: str


class ModelList(BaseModel):
    """A list of models in the OpenAI format."""

    object: Literal["list"] = "list"
    data: list[Model]


@router.get("/models")
def models(caller: Requester, gateway: Gateway) -> ModelList:
    """List the models. The whole network appears as a single model."""
    return ModelList(data=[Model(owned_by=gateway.access.did)])


@router.get("/models/{name}", responses=documented(HTTPStatus.NOT_FOUND))
def model(name: str, caller: Requester, gateway: Gateway) -> Model:
    """Get a model by name."""
    if name != MODEL:
        raise Refused(HTTPStatus.NOT_FOUND, f"model {name[:100]!r}: must be {MODEL!r}")
    return Model(owned_by=gateway.access.did)


@router.post("/chat/completions", response_model=None, responses=STREAMED | documented(HTTPStatus.CONFLICT))
async def complete(
    chat: ChatRequest, caller: Requester, gateway: Gateway
) -> dict[str, Any] | StreamingResponse:
    """Answer the last user message."""
    if chat.messages[-1].role != "user" or not chat.messages[-1].text.strip():
        raise Refused(
            HTTPStatus.CONFLICT, "messages: the last message must have the role 'user' and must not be empty"
        )
    reading = partial(_request_in, chat.messages, gateway.desk.orchestrator)
    text, said = await gateway.desk.read(caller.did, reading)
    entry = await gateway.desk.take(caller.did, Request(text), said)
    name, created = f"chatcmpl-{entry.id}", int(entry.created)
    if chat.stream:
        return StreamingResponse(_chunks(gateway.desk, entry, name), media_type="text/event-stream")
    message = {"role": "assistant", "content": _reply(await gateway.desk.finished(entry)), "refusal": None}
    choice = {"index": 0, "message": message, "finish_reason": "stop", "logprobs": None}
    return {"id": name, "object": "chat.completion", "created": created, "model": MODEL, "choices": [choice]}


async def _chunks(desk: Desk, entry: Entry, name: str) -> AsyncIterator[str]:
    """The answer as server-sent events: who speaks, a line at a time, and the end."""

    def chunk(delta: dict[str, str], finish: str | None = None) -> str:
        choice = {"index": 0, "delta": delta, "finish_reason": finish}
        created = int(entry.created)
        body = {
            "id": name,
            "object": "chat.completion.chunk",
            "created": created,
            "model": MODEL,
            "choices": [choice],
        }
        return f"data: {json.dumps(body)}\n\n"

    yield chunk({"role": "assistant", "content": ""})
    for line in _reply(await desk.finished(entry)).splitlines(keepends=True):
        yield chunk({"content": line})
    yield chunk({}, "stop")
    yield "data: [DONE]\n\n"


def _reply(entry: Entry) -> str:
    """The answer, or the question that has to be answered first."""
    view = view_of(entry)
    return view.answer or "" if view.question is None else _asked(view.question.text, view.question.choices)


def _asked(text: str, choices: Sequence[str]) -> str:
    return "\n".join([text, *(f"- {choice}" for choice in choices)])


def _request_in(messages: Sequence[ChatMessage], orchestrator: Orchestrator) -> tuple[str, list[str]]:
    """The request that the last message belongs to, and what its author said to our questions.

    It is the first message of the user from which on we have only asked back. `READ_BACK` bounds what that costs.
    """
    turns = [message for message in messages if message.role in ("user", "assistant")][
        -2 * MAX_QUESTIONS - 1 :
    ]
    while len(turns) > 1 and sum(len(turn.text) for turn in turns) > READ_BACK:
        del turns[0]
    for start, first in enumerate(turns[:-1]):
        if first.role == "user":
            said = [turn.text for turn in turns[start + 2 :: 2]]
            if _asked_back(first.text, said, orchestrator) == [turn.text for turn in turns[start + 1 :: 2]]:
                return first.text, said
    return turns[-1].text, []


def _asked_back(text: str, said: Sequence[str], orchestrator: Orchestrator) -> list[str] | None:
    """Our questions about this request, if these are answers to them."""
    try:
        return [_asked(one.text, one.choices) for one in orchestrator.asked_back(Request(text), said)]
    except RequestError:
        return None
