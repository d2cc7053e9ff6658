"""A client's conversation as the tokens that training would show: those of an episode, or of a row with tools."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from symphony_fl.data.examples import Example
from symphony_fl.data.tool_calls import CALL_START, format_calls, format_tools, split_tools
from symphony_fl.data.turns import THINK_END
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.requests.tool_use import ToolUse, ToolUseError
from symphony_fl.tools.conversation import Conversation, encode_conversation
from symphony_fl.tools.formats import Signature, ToolFormat, Turn, choose_tool_format
from symphony_fl.tools.messages import Message, choose_today
from symphony_fl.tools.retrieval import MAX_SHOWN
from symphony_fl.tools.tool import ToolkitError, build_signature


class RowFormat(ToolFormat):
    """The calls of rows under `tasks.tool_format=text`; see `data/tool_calls.py`."""

    def read_turn(self, ids: Sequence[int], before: Sequence[int], tools: Sequence[Signature]) -> Turn:
        text = decode_texts(self.tokenizer, [ids])[0].rpartition(THINK_END)[2].strip()
        calls = find_calls(text)
        if calls is None:
            return Turn(text, problem="the tool call is malformed")
        return Turn(text.partition(CALL_START)[0].strip(), calls)

    def write_turn(self, turn: Turn) -> list[int]:
        return super().write_turn(Turn(_flatten_turn(turn)))


def build_conversation(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> Conversation:
    """Return the conversation before the assistant's next turn. A chat template may raise anything for a schema."""
    build = _build_episode if skill.runs_tools else _build_row
    conversation = build(base, form, skill, use)
    if not conversation.format.is_native:
        _check_names(conversation.format, conversation.shown)
    return conversation


def _build_episode(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> Conversation:
    """Return the conversation as an episode would show it."""
    messages = _list_messages(use)
    first = next(index for index, message in enumerate(messages) if message.role == "user")
    messages[first] = Message("user", PromptAnswer.request(skill, messages[first].text).prompt)
    today = choose_today(messages) if skill.checks else None
    tools = list(map(_render_signature, use.offered))
    if use.name and skill.checks and len(tools) > MAX_SHOWN:
        tools = [tool for tool in tools if tool["name"] == use.name]
    encode = partial(encode_conversation, base, form, today)
    tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
    return Conversation(tool_format, messages, tools, encode, today, skill.checks)


def _list_messages(use: ToolUse) -> list[Message]:
    return [
        Message(one.role, one.text, [call.parse() for call in one.calls], one.results) for one in use.messages
    ]


def _build_row(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> Conversation:
    """Render the conversation as a row with `messages` and `tools`."""
    messages = []
    if system := _build_row_system(form.system, use):
        messages.append({"role": "system", "content": system})
    tokenizer = base.transformers_tokenizer()
    own_format = choose_tool_format(tokenizer, form.thinking)
    for message in use.messages:
        if message.role == "user":
            messages.append({"role": "user", "content": skill.request(message.text).prompt})
        elif message.role == "assistant":
            turn = Turn(message.text, [call.parse() for call in message.calls])
            messages.append({"role": "assistant", "content": _flatten_turn(turn)})
            messages += [{"role": "tool", "content": own_format.escape(text)} for text in message.results]
    task = Task(skill.name, "", "", example=Example(0, "", tuple(messages), (), {}))
    prompt = replace(form, system="").prompt(base, task)
    tool_format = prompt.tool_format or RowFormat(tokenizer, form.thinking)
    (ids,) = prompt_tokens(base.tokenizer, [(prompt.text, True)])
    tools = list(map(_complete_signature, use.offered))
    return Conversation(tool_format, _list_messages(use), tools, lambda messages, shown: ids)


def _build_row_system(trained: str, use: ToolUse) -> str:
    """Return the run's system text and the client's. The client's tools replace any that all rows shared."""
    offer = format_tools(use.offered)
    if offer not in trained:  # rows may have bare signatures, but most have OpenAI's wrapper
        offer = format_tools([{"type": "function", "function": signature} for signature in use.offered])
    sent = [message.text for message in use.messages if message.role == "system"]
    texts = [split_tools(trained)[0], *sent, offer]
    return "\n\n".join(dict.fromkeys(filter(str.strip, texts)))


def _flatten_turn(turn: Turn) -> str:
    return "\n".join(filter(None, [turn.text, format_calls(turn.calls)]))


def _render_signature(sent: Signature) -> Signature:
    """Return a definition as training shows it, with further fields such as Transformers' `return`."""
    try:
        signature = build_signature(sent["name"], sent.get("description"), sent.get("parameters", {}))
    except ToolkitError as error:
        raise ToolUseError(str(error)) from None
    return signature | {key: value for key, value in sent.items() if key not in signature}


def _complete_signature(signature: Signature) -> Signature:
    """Add the optional fields that formats rely on, keeping the order of the others."""
    parameters = dict(signature.get("parameters") or {"type": "object"})
    parameters.setdefault("properties", {})
    return signature | {"description": signature.get("description", ""), "parameters": parameters}


def _check_names(tool_format: ToolFormat, signatures: Sequence[Signature]) -> None:
    """Raise ToolUseError for a tool whose calls would not read back."""
    for signature in signatures:
        arguments = dict.fromkeys(signature["parameters"]["properties"], "text")
        calls = [{"name": signature["name"], "arguments": arguments}]
        if tool_format.read_turn(tool_format.write_turn(Turn("", calls)), [], signatures).calls != calls:
            raise ToolUseError(
                f"this model writes calls as Python, where {signature['name']} or a parameter has no distinct name"
            )
