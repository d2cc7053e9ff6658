"""A conversation with tools as tokens. Training, episodes and the gateway all show it to the model in this form.

The chat template renders the messages up to the user's first. Each later message adds the tokens that it has in an
episode, so a longer conversation extends a shorter one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from functools import cached_property
from typing import TYPE_CHECKING, Any

from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.targets import close_reasoning
from symphony_fl.tools.formats import Signature, ToolFormat, Turn, choose_tool_format
from symphony_fl.tools.messages import Message
from symphony_fl.tools.retrieval import MAX_SHOWN, RETRIEVED, select_tools

if TYPE_CHECKING:
    from symphony_fl.learning.model.base_model import Base
    from symphony_fl.learning.prompts.task_form import TaskForm

WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")  # in any locale


@dataclass(frozen=True)
class Conversation:
    """The messages before a turn, and the tools on offer.

    Attributes
    ----------
    encode : returns the prompt's tokens for messages and tools.
    retrieves : whether retrieval helps to choose a tool, and the prompt shows only a few of a large catalogue.
    """

    format: ToolFormat
    messages: Sequence[Message]
    tools: Sequence[Signature]
    encode: Callable[[Sequence[Message], Sequence[Signature]], list[int]]
    today: date | None = None
    retrieves: bool = False

    @cached_property
    def shown(self) -> list[Signature]:
        """The tools in the prompt."""
        return retrieve_tools(self.tools, self.messages) if self.retrieves else list(self.tools)

    @cached_property
    def ids(self) -> list[int]:
        """The prompt's tokens."""
        return self.encode(self.messages, self.shown)


def retrieve_tools(tools: Sequence[Signature], messages: Sequence[Message]) -> list[Signature]:
    """Return all tools of a small catalogue, or those of a large one that suit the conversation."""
    return list(tools) if len(tools) <= MAX_SHOWN else select_tools(tools, messages, RETRIEVED)


def add_date(request: str, today: date | None) -> str:
    """Return the user's first message with the date. In the system message, it would change the cached tool list."""
    return request if today is None else f"Today is {WEEKDAYS[today.weekday()]}, {today}.\n{request}"


def encode_conversation(
    base: Base, form: TaskForm, today: date | None, messages: Sequence[Message], tools: Sequence[Signature]
) -> list[int]:
    """Return the tokens after which the model writes its next turn. Raises ModelError if the template rejects them."""
    tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
    turns = _alternate_turns(messages)
    start = next(index for index, message in enumerate(turns) if message.role == "user")
    systems = [message for message in messages if message.role == "system"]
    history = [(message.role, message.text) for message in (*systems, *turns[:start])]
    opening = form.add_context([{"role": "user", "content": add_date(turns[start].text, today)}], history)
    text = form.render_messages(
        base, *(tool_format.offer_tools(opening, tools) if tools else (opening,))
    ).text
    (ids,) = prompt_tokens(base.tokenizer, [(text if form.thinking else close_reasoning(text), True)])
    for message in turns[start + 1 :]:
        ids = append_message(tool_format, ids, message)
    return ids


def append_message(tool_format: ToolFormat, ids: list[int], message: Message) -> list[int]:
    """Return a conversation's tokens with a further message of the user, or of the assistant with its results."""
    if message.role == "user":
        return _join(ids, tool_format.encode_follow_up(message.text))
    ids = ids + encode_turn(tool_format, message)
    if not message.calls:
        return ids
    names = [call["name"] for call in message.calls]
    return _join(ids, tool_format.encode_results(list(zip(names, message.results, strict=True))))


def encode_turn(tool_format: ToolFormat, message: Message) -> list[int]:
    """Return the tokens with which the model would write an assistant's message."""
    return tool_format.write_turn(
        Turn(tool_format.escape(message.text), tool_format.escape(list(message.calls)))
    )


def encode_call(tool_format: ToolFormat, name: str, arguments: Mapping[str, Any]) -> list[int]:
    """Return the tokens of a turn that is one call."""
    return encode_turn(tool_format, Message("assistant", "", [{"name": name, "arguments": arguments}]))


def _alternate_turns(messages: Sequence[Message]) -> list[Message]:
    """Return the turns in an episode's order: one of the assistant after each user's message and each result."""
    turns: list[Message] = []
    for message in messages:
        if message.role == "system":
            continue
        if turns and turns[-1].calls and message.role == "user":
            turns.append(Message("assistant", ""))
        if turns and turns[-1].role == message.role and not turns[-1].calls:
            texts = filter(None, [turns.pop().text, message.text])
            message = replace(message, text="\n\n".join(texts))
        turns.append(message)
    return turns


def _join(ids: list[int], following: list[int]) -> list[int]:
    """Append the tokens that follow a turn. Some models end their turn with the first of them."""
    return ids + (following[1:] if following[:1] == ids[-1:] else following)
