"""A request's outcome as an OpenAI chat completion, whole or as server-sent events."""

from __future__ import annotations

import asyncio
import json
import secrets
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from http import HTTPStatus
from typing import Any

from symphony_fl.gateways.problems import Refused, build_problem
from symphony_fl.gateways.store import FAILED, Entry
from symphony_fl.gateways.views import view_of
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.execution import BAD_TOOLS, TOO_LONG, Draft, Event
from symphony_fl.requests.tool_use import ToolUse

CALL_ID_BYTES = 12
INVALID_CALL = "the model wrote a malformed call or named a tool that is not on offer; it is returned as text"


@dataclass(frozen=True)
class Outcome:
    """The text and finish reason of each choice, the token counts, the quoted documents and the replaced answers.

    `calls` holds the `tool_calls` of each choice that has any, by its index.
    """

    choices: Sequence[tuple[str, str]]
    usage: Mapping[str, int]
    sources: Sequence[str]
    replaced: int = 0
    calls: Mapping[int, list[dict[str, Any]]] = field(default_factory=dict)
    warnings: Sequence[str] = ()


class Drafts:
    """A `Follow` that queues a request's partial texts for the event loop that created it."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._queue: asyncio.Queue[tuple[str, ...] | None] = asyncio.Queue()

    def __call__(self, number: int, event: Event) -> None:
        if isinstance(event, Draft) and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._put, event.texts)

    def close(self, *_: object) -> None:
        """Mark the end of the partial texts, so that `take` returns None after the queued ones."""
        self._queue.put_nowait(None)

    async def take(self) -> tuple[str, ...] | None:
        """Wait for the next partial texts, one per choice and each from its start. None follows the last."""
        return await self._queue.get()

    def _put(self, texts: tuple[str, ...]) -> None:
        """Queue partial texts, or drop them if a slow client has let the queue fill up."""
        if self._queue.qsize() < 64:  # a slow client skips drafts; each one holds the whole text so far
            self._queue.put_nowait(texts)


def format_question(text: str, choices: Sequence[str]) -> str:
    """Return a clarifying question as an assistant message."""
    return "\n".join([text, *(f"- {choice}" for choice in choices)])


def read_outcome(entry: Entry, n: int) -> Outcome:
    """Convert an ended request, or its clarifying question, into `n` choices with token usage and sources.

    If it failed without any answer, fail with 400 for an overlong prompt or unusable tools, or else with 503.
    """
    view = view_of(entry)
    answers = [one for step in view.steps for one in step.answers]
    text = (
        view.answer or ""
        if view.question is None
        else format_question(view.question.text, view.question.choices)
    )
    if entry.state == FAILED and not answers:
        if TOO_LONG in text:
            raise Refused(HTTPStatus.BAD_REQUEST, f"messages: {text}", code="context_length_exceeded")
        raise Refused(HTTPStatus.BAD_REQUEST if BAD_TOOLS in text else HTTPStatus.SERVICE_UNAVAILABLE, text)
    needed = {index for step in view.steps for index in step.needs}
    elected = {step.elected for index, step in enumerate(view.steps) if index not in needed}
    results = [one for one in answers if one.id in elected and one.completions]
    choices = [(text, "stop")] * n
    if results and entry.state != FAILED:
        notes = text.removeprefix("\n".join(one.text for one in results))  # on parts that no skill does
        choices = [
            (
                "\n".join(part.text for part in parts) + notes,
                "length" if any(p.truncated for p in parts) else "stop",
            )
            for parts in zip(*(one.completions for one in results), strict=True)
        ]
    read = sum(one.prompt_tokens for one in answers)
    written = sum(part.tokens for one in answers for part in one.completions)
    usage = {"prompt_tokens": read, "completion_tokens": written, "total_tokens": read + written}
    chat = entry.request.chat
    if chat is not None and chat.tools is not None:
        if not results:
            raise Refused(
                HTTPStatus.SERVICE_UNAVAILABLE, "no agent wrote a valid turn; send the request again"
            )
        return _read_turns(results[0].completions, chat.tools, usage)
    return Outcome(
        choices, usage, [one.source for one in results if one.source], sum(one.replaced for one in results)
    )


def _read_turns(completions: Sequence[Completion], use: ToolUse, usage: Mapping[str, int]) -> Outcome:
    """Return the outcome of a request with tools. Fail with 400 if the model did not write a required call."""
    choices = []
    calls = {}
    for index, completion in enumerate(completions):
        if completion.calls:
            reason = "tool_calls"
            calls[index] = [
                {
                    "id": f"call_{secrets.token_hex(CALL_ID_BYTES)}",
                    "type": "function",
                    "function": asdict(call),
                }
                for call in completion.calls
            ]
        elif completion.truncated:
            reason = "length"
        elif use.choice == "required":
            raise Refused(
                HTTPStatus.BAD_REQUEST,
                f"tool_choice: the model wrote no valid call, but {completion.text[:200]!r}",
            )
        else:
            reason = "stop"
        choices.append((completion.text, reason))
    warnings = [INVALID_CALL] if any(completion.invalid_call for completion in completions) else []
    return Outcome(choices, usage, (), calls=calls, warnings=warnings)


def _build_message(text: str, calls: list[dict[str, Any]] | None) -> dict[str, Any]:
    """Return the assistant's message of a choice."""
    message = {"role": "assistant", "content": text, "refusal": None}
    return {**message, "content": text or None, "tool_calls": calls} if calls else message


def _add_warnings(head: Mapping[str, Any], outcome: Outcome) -> Mapping[str, Any]:
    """Return the fields of `head`, with the outcome's warnings after its own."""
    if not outcome.warnings:
        return head
    return {**head, "warnings": [*head.get("warnings", ()), *outcome.warnings]}


def build_completion(head: Mapping[str, Any], outcome: Outcome) -> dict[str, Any]:
    """Return the response body. `head` holds its id, time, model and warnings."""
    choices = [
        {
            "index": index,
            "message": _build_message(text, outcome.calls.get(index)),
            "finish_reason": reason,
            "logprobs": None,
        }
        for index, (text, reason) in enumerate(outcome.choices)
    ]
    body = {
        "object": "chat.completion",
        "choices": choices,
        "usage": outcome.usage,
        "sources": outcome.sources,
        "replaced": outcome.replaced,
    }
    return {**_add_warnings(head, outcome), **body}


async def stream_completion(
    head: Mapping[str, Any],
    first: tuple[str, ...] | None,
    drafts: Drafts,
    ended: asyncio.Future[Entry],
    n: int,
    include_usage: bool,
) -> AsyncIterator[str]:
    """Yield a chat completion as server-sent events: the growth of the partial texts, then the rest of the answer.

    `first` is the partial text already taken from `drafts`, and `head` holds the fields that every chunk repeats.
    `n` is the number of choices. `include_usage` adds a last chunk with the token counts and no choices.
    The stream ends with an error event if the request fails, or its signed answer does not continue the sent text.
    """

    def encode(choices: list[dict[str, Any]], **fields: object) -> str:
        """Return a completion chunk as a server-sent event, with `fields` as further top-level keys."""
        return _encode_event({**head, "object": "chat.completion.chunk", "choices": choices, **fields})

    def encode_delta(index: int, delta: dict[str, Any], reason: str | None = None, **fields: object) -> str:
        """Return the event that adds `delta` to the choice `index`. `reason` is its finish reason, once it ends."""
        return encode([{"index": index, "delta": delta, "finish_reason": reason}], **fields)

    sent = [""] * n
    draft = first
    for index in range(n):
        yield encode_delta(index, {"role": "assistant", "content": ""})
    while draft is not None:
        for index, text in enumerate(draft[:n]):
            if text != sent[index] and text.startswith(sent[index]):  # drafts may arrive out of order
                yield encode_delta(index, {"content": text.removeprefix(sent[index])})
                sent[index] = text
        draft = await drafts.take()
    try:
        outcome = read_outcome(await ended, n)
        if not all(text.startswith(start) for (text, _), start in zip(outcome.choices, sent, strict=True)):
            raise Refused(
                HTTPStatus.SERVICE_UNAVAILABLE, "the agent failed during its answer; send the request again"
            )
    except Refused as error:
        yield _encode_event(build_problem(error.status, str(error)).model_dump(include={"error"}))
        return
    head = _add_warnings(head, outcome)
    for index, (text, reason) in enumerate(outcome.choices):
        if rest := text.removeprefix(sent[index]):
            yield encode_delta(index, {"content": rest})
        for position, call in enumerate(outcome.calls.get(index, ())):
            yield encode_delta(index, {"tool_calls": [{"index": position, **call}]})
        yield encode_delta(index, {}, reason, sources=outcome.sources, replaced=outcome.replaced)
    if include_usage:
        yield encode([], usage=outcome.usage)
    yield "data: [DONE]\n\n"


def _encode_event(body: Mapping[str, Any]) -> str:
    """Return `body` as the JSON data of one server-sent event."""
    return f"data: {json.dumps(body)}\n\n"
