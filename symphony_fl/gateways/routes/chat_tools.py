"""The tools, calls and results of a chat request, as a request to the agents."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus

from symphony_fl.gateways.context import Parts
from symphony_fl.gateways.problems import Refused
from symphony_fl.gateways.routes.chat_schema import ChatMessage, ChatRequest, NamedChoice
from symphony_fl.learning.skills import get_skill
from symphony_fl.requests.request import MAX_SECONDS, MAX_TEXT, Request, RequestError
from symphony_fl.requests.tool_skills import accepts_tools, needs_tools
from symphony_fl.requests.tool_use import ToolCall, ToolMessage, ToolUse, ToolUseError

NO_TOOLS = "only skills that were trained on tools or conversations, with a chat template, can call tools"


def build_tool_request(chat: ChatRequest, skill: str, agent: str, gateway: Parts) -> Request | None:
    """Return the request for a conversation's next turn, or None if it is to be answered without tools.

    `skill` and `agent` are empty unless the client chose them. Raises RequestError or Refused.
    """
    skills = [skill] if skill else list(gateway.run.skills)
    if not chat.tools and not chat.depends_on_tools:
        if skills and all(needs_tools(get_skill(name)) for name in skills):
            raise Refused(
                HTTPStatus.BAD_REQUEST,
                "tools: this model works by calling tools, and the gateway runs none; send their definitions",
            )
        return None
    has_template = gateway.run.recipe.tasks.prompt == "chat"
    capable = [name for name in skills if has_template and accepts_tools(get_skill(name))]
    if capable:
        use = _read_tool_use(chat)
        # The first message routes all turns of a conversation to the same skill.
        text = next(message.text for message in use.messages if message.role == "user").strip()[:MAX_TEXT]
        chosen = skills[0] if len(skills) == 1 else _route(text, gateway)
        if chosen in capable:
            options = replace(chat.build_chat([]), tools=use)
            return Request(text, seconds=MAX_SECONDS, skill=chosen, agent=agent, chat=options)
    if chat.depends_on_tools:
        advice = f"set model to one of {', '.join(capable)}" if capable else NO_TOOLS
        raise Refused(HTTPStatus.BAD_REQUEST, f"tools: {advice}")
    return None


def _route(text: str, gateway: Parts) -> str:
    """Return the skill that takes all of a request, or an empty string if that is unclear."""
    clauses = gateway.desk.orchestrator.interpreter.clauses(text)
    skills = {card.skill for clause in clauses for card in clause.cards}
    return skills.pop() if len(skills) == 1 else ""


def _read_tool_use(chat: ChatRequest) -> ToolUse:
    """Convert and validate a request's tools and messages. Raises RequestError."""
    signatures = tuple(tool.signature for tool in chat.tools or ())
    choice = chat.tool_choice or "auto"
    name = ""
    if isinstance(choice, NamedChoice):
        name = choice.function.name
        choice = "required"
    try:
        messages = _read_messages(chat.messages)
        return ToolUse(messages, signatures, choice, name, parallel=chat.parallel_tool_calls is not False)
    except ToolUseError as error:
        raise RequestError(str(error)) from None


def _read_messages(messages: Sequence[ChatMessage]) -> tuple[ToolMessage, ...]:
    """Return the messages, each with the results that follow it."""
    if messages[0].role == "tool":
        raise ToolUseError("messages.0: a tool's result must follow the message with its call")
    starts = [index for index, message in enumerate(messages) if message.role != "tool"]
    ends = [*starts[1:], len(messages)]
    return tuple(
        _attach_results(messages[start], messages[start + 1 : end], start)
        for start, end in zip(starts, ends, strict=True)
    )


def _attach_results(message: ChatMessage, results: Sequence[ChatMessage], index: int) -> ToolMessage:
    """Return the message at `index` with its results in the order of its calls."""
    sent = message.tool_calls or []
    called = [call.id for call in sent]
    answered = [result.tool_call_id or "" for result in results]
    if len(set(called)) < len(called) or sorted(called) != sorted(answered):
        raise ToolUseError(
            f"messages.{index}: each call needs its own id, and one following result with that tool_call_id; "
            f"the calls are {str(called)[:200]}, and the results {str(answered)[:200]}"
        )
    texts = {result.tool_call_id: result.text for result in results}
    calls = tuple(ToolCall(call.function.name, call.function.arguments or "{}") for call in sent)
    role = "system" if message.role == "developer" else message.role
    return ToolMessage(role, message.text, calls, tuple(texts[call_id] for call_id in called))
