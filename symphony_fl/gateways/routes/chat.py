"""OpenAI's chat completions API, so that existing clients can query this network.

A clarifying question is returned as an ordinary answer, and the next user message replies to it. The API is
stateless: earlier questions are recovered from the messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from http import HTTPStatus
from typing import Any

from fastapi import APIRouter
from fastapi.responses import StreamingResponse

from symphony_fl.gateways.context import Gateway, Parts, Requester
from symphony_fl.gateways.problems import Refused, documented
from symphony_fl.gateways.routes.chat_response import (
    Drafts,
    build_completion,
    format_question,
    read_outcome,
    stream_completion,
)
from symphony_fl.gateways.routes.chat_schema import MODEL, ChatMessage, ChatRequest, Model, ModelList
from symphony_fl.gateways.routes.chat_tools import NO_TOOLS, build_tool_request
from symphony_fl.requests.orchestrator import MAX_QUESTIONS, Orchestrator
from symphony_fl.requests.payload import computes_answer
from symphony_fl.requests.request import MAX_SECONDS, MAX_TEXT, Chat, Request, RequestError

READ_BACK = 4 * MAX_TEXT  # characters of a conversation that may clarify a request
TURNS = ("user", "assistant")
STREAMED: dict[int | str, dict[str, Any]] = {
    200: {"content": {"text/event-stream": {}, "application/json": {}}}
}

router = APIRouter(prefix="/v1", tags=["chat completions"])


@router.get("/models")
def models(caller: Requester, gateway: Gateway) -> ModelList:
    """List the models: the whole network, each skill and each agent that can answer."""
    gateway.run.renew()
    names = [MODEL, *gateway.run.skills, *(f"agent-{agent.number}" for agent in gateway.run.list_available())]
    return ModelList(data=[Model(id=name, owned_by=gateway.access.did) for name in dict.fromkeys(names)])


@router.get("/models/{name}", responses=documented(HTTPStatus.NOT_FOUND))
def model(name: str, caller: Requester, gateway: Gateway) -> Model:
    """Get a model by name."""
    if _parse_model(name, gateway) is None:
        raise Refused(HTTPStatus.NOT_FOUND, f"model {name[:100]!r} not found; see /v1/models")
    return Model(id=name, owned_by=gateway.access.did)


@router.post("/chat/completions", response_model=None, responses=STREAMED)
async def complete(
    chat: ChatRequest, caller: Requester, gateway: Gateway
) -> dict[str, Any] | StreamingResponse:
    """Answer the last user message, or continue after the results of tool calls."""
    last = chat.messages[-1]
    if last.role != "tool" and (last.role != "user" or not last.text.strip()):
        raise Refused(
            HTTPStatus.BAD_REQUEST,
            "messages: the last message must have the role 'user' and must not be empty, or be a tool's result",
        )
    name = chat.model or MODEL
    warnings = chat.list_warnings()
    if (target := _parse_model(name, gateway)) is None:
        warnings.append(f"model {name!r} not found, so the request was routed; see /v1/models")
        name = MODEL
        target = ("", "")
    skill, agent = target
    desk = gateway.desk
    drafts = Drafts()
    request, replies = await desk.read(caller.did, partial(_build_request, chat, skill, agent, gateway))
    options = request.chat or Chat()
    if chat.tools and options.tools is None:
        warnings.append(f"'tools' was ignored: {NO_TOOLS}; name such a skill as the model")
    entry = await desk.take(caller.did, request, replies, drafts)
    head = {"id": f"chatcmpl-{entry.id}", "created": int(entry.created), "model": name}
    head |= {"warnings": warnings} if warnings else {}
    if not chat.stream:
        return build_completion(head, read_outcome(await desk.finished(entry), options.n))
    ended = asyncio.ensure_future(desk.finished(entry))
    ended.add_done_callback(drafts.close)
    if (first := await drafts.take()) is None:
        read_outcome(await ended, options.n)  # a failure before any text gets its HTTP status
    include_usage = bool(chat.stream_options and chat.stream_options.include_usage)
    events = stream_completion(head, first, drafts, ended, options.n, include_usage)
    return StreamingResponse(events, media_type="text/event-stream")


def _build_request(chat: ChatRequest, skill: str, agent: str, gateway: Parts) -> tuple[Request, list[str]]:
    """Return the request to the agents, and the user's replies to clarifying questions."""
    if (request := build_tool_request(chat, skill, agent, gateway)) is not None:
        return request, []
    start, replies = _find_request(chat.messages, skill, gateway.desk.orchestrator)
    history = chat.messages[:start] + [
        message for message in chat.messages[start:] if message.role not in TURNS
    ]
    is_unused = all(map(computes_answer, [skill] if skill else gateway.run.skills))
    options = chat.build_chat([] if is_unused else history)
    request = Request(chat.messages[start].text, seconds=MAX_SECONDS, skill=skill, agent=agent, chat=options)
    return request, replies


def _parse_model(name: str, gateway: Parts) -> tuple[str, str] | None:
    """Parse `symphony`, `SKILL`, `agent-N` or `SKILL@agent-N` into (skill, did:key), or None if it is unknown.

    A part that the name leaves open is empty.
    """
    skills = {MODEL: ""} | {skill: skill for skill in gateway.run.skills}
    agents = {f"agent-{agent.number}": agent.did for agent in gateway.run.agents}
    if name in skills:
        return skills[name], ""
    skill, _, agent = name.rpartition("@")
    return (skills[skill or MODEL], agents[agent]) if (skill or MODEL) in skills and agent in agents else None


def _find_request(
    messages: Sequence[ChatMessage], skill: str, orchestrator: Orchestrator
) -> tuple[int, list[str]]:
    """Return the index of the request that the last message belongs to, and the user's clarifications.

    It is the first user message that only clarifying questions followed. `READ_BACK` bounds the search.
    """
    indices = [index for index, message in enumerate(messages) if message.role in TURNS][
        -2 * MAX_QUESTIONS - 1 :
    ]
    while len(indices) > 1 and sum(len(messages[index].text) for index in indices) > READ_BACK:
        del indices[0]
    texts = [messages[index].text for index in indices]
    for start, index in enumerate(indices[:-1]):
        replies = texts[start + 2 :: 2]
        if messages[index].role == "user" and (
            _list_questions(texts[start], skill, replies, orchestrator) == texts[start + 1 :: 2]
        ):
            return index, replies
    return indices[-1], []


def _list_questions(
    text: str, skill: str, replies: Sequence[str], orchestrator: Orchestrator
) -> list[str] | None:
    """Return the clarifying questions that the request `text` gets with these `replies`, as assistant messages.

    Return None if the request or a reply is invalid.
    """
    try:
        asked = orchestrator.asked_back(Request(text, skill=skill), replies)
    except RequestError:
        return None
    return [format_question(message.text, message.choices) for message in asked]
