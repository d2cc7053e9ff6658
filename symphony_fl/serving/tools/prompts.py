"""A client's conversation as the tokens that training would show: those of an episode, or of a row with tools."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from symphony_fl.data.examples import Example
from symphony_fl.data.tool_calls import CALL_START, format_calls, format_tools, split_tools
from symphony_fl.data.turns import THINK_END
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.requests.tool_use import ToolMessage, ToolUse, ToolUseError
from symphony_fl.tools.formats import Signature, ToolFormat, Turn, choose_tool_format


@dataclass(frozen=True)
class ToolPrompt:
    """A prompt's tokens, the tools that it offers, and the format of their calls."""

    ids: list[int]
    signatures: list[Signature]
    format: ToolFormat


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


def build_prompt(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> ToolPrompt:
    """Return the prompt of the assistant's next turn. A chat template may raise anything for a client's schema."""
    build = _build_episode if skill.runs_tools else _build_row
    prompt = build(base, form, skill, use)
    if not prompt.format.is_native:
        _check_names(prompt.format, prompt.signatures)
    return prompt


def _build_episode(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> ToolPrompt:
    """Render the messages up to the user's first, and append the tokens of each later one, as an episode does."""
    tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
    signatures = list(map(_complete_signature, use.offered))
    turns = _alternate_turns(use.messages)
    start = next(index for index, message in enumerate(turns) if message.role == "user")
    systems = [message for message in use.messages if message.role == "system"]
    history = [(message.role, message.text) for message in (*systems, *turns[:start])]
    request = PromptAnswer.request(skill, turns[start].text).prompt
    messages = form.add_context([{"role": "user", "content": request}], history)
    tools = None
    if signatures:
        messages, tools = tool_format.offer_tools(messages, signatures)
    text = form.render_messages(base, messages, tools).text
    ids = _encode(base, text if form.thinking else close_reasoning(text))
    for message in turns[start + 1 :]:
        if message.role == "user":
            ids = _join(ids, tool_format.encode_follow_up(message.text))
        else:
            ids += _encode_assistant(tool_format, message)
    return ToolPrompt(ids, signatures, tool_format)


def _alternate_turns(messages: Sequence[ToolMessage]) -> list[ToolMessage]:
    """Return the turns in an episode's order: one of the assistant after each user's message and each result."""
    turns: list[ToolMessage] = []
    for message in messages:
        if message.role == "system":
            continue
        if turns and turns[-1].calls and message.role == "user":
            turns.append(ToolMessage("assistant", ""))
        if turns and turns[-1].role == message.role and not turns[-1].calls:
            texts = filter(None, [turns.pop().text, message.text])
            message = replace(message, text="\n\n".join(texts))
        turns.append(message)
    return turns


def _encode_assistant(tool_format: ToolFormat, message: ToolMessage) -> list[int]:
    """Return the tokens of an assistant's turn and of its results."""
    calls = [_escape(tool_format, call.parse()) for call in message.calls]
    ids = tool_format.write_turn(Turn(tool_format.escape(message.text), calls))
    if not calls:
        return ids
    names = [call.name for call in message.calls]
    results = tool_format.encode_results(list(zip(names, message.results, strict=True)))
    return _join(ids, results)


def _join(ids: list[int], following: list[int]) -> list[int]:
    """Append the tokens that follow a turn. Some models end their turn with the first of them."""
    if following[:1] == ids[-1:]:
        return ids + following[1:]
    return ids + following


def _build_row(base: Base, form: TaskForm, skill: PromptAnswer, use: ToolUse) -> ToolPrompt:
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
    return ToolPrompt(_encode(base, prompt.text), list(map(_complete_signature, use.offered)), tool_format)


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


def _escape(tool_format: ToolFormat, value: Any) -> Any:
    """Return a JSON value whose texts cannot end a message or pose as a call."""
    if isinstance(value, dict):
        return {tool_format.escape(key): _escape(tool_format, item) for key, item in value.items()}
    if isinstance(value, list):
        return [_escape(tool_format, item) for item in value]
    return tool_format.escape(value) if isinstance(value, str) else value


def _encode(base: Base, text: str) -> list[int]:
    return prompt_tokens(base.tokenizer, [(text, True)])[0]
