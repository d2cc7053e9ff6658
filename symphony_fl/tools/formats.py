"""The form of tools, calls and results in a conversation: the chat template's own, or else a short one of ours.

    find_order(email="ann@example.com")     a reply that starts like this is a call
    Result: order 4817                      the next user message

The tokens between two of the model's turns are cut from a rendered sample conversation, so that the model's own tokens
are never decoded and encoded again.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from itertools import chain, groupby
from os.path import commonprefix
from typing import Any

from jinja2 import TemplateError

from symphony_fl.data.tool_calls import CALL_START, format_calls, split_tools
from symphony_fl.data.turns import THINK_END
from symphony_fl.data.values import parse_nested
from symphony_fl.learning.model.tokenizer import with_plain_text
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.targets import close_reasoning, fit_reasoning
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.tools.short_calls import Call, describe_tool, format_call, parse_calls

Message = dict[str, Any]
Signature = dict[str, Any]

INSTRUCTION = "To use a tool, reply only with its call. The tools are:"
_PROBE = "SymphonyValue"
_USER: Message = {"role": "user", "content": "Hello"}
_TAG = re.compile(r"<[^<>\s]+>|\[/?[A-Z_]+\]")
_CALL = re.compile(r"[A-Za-z_]\w*\(")


@dataclass(frozen=True)
class Turn:
    """A model's turn: its text, and its calls or the `problem` with them. Without either, it is the final reply."""

    text: str
    calls: list[Call] = field(default_factory=list)
    problem: str = ""


class ToolFormat:
    """Our short format, for any chat template. `tokenizer` is one of Transformers."""

    is_native = False

    def __init__(self, tokenizer: Any, thinking: bool) -> None:
        self.tokenizer = tokenizer
        self._thinking = thinking

    @cached_property
    def end_ids(self) -> tuple[int, ...]:
        """The tokens with which the template ends a call and a reply."""
        closings = (self._split_turns([("tool", "")], plain=plain)[0] for plain in (False, True))
        return tuple(ids[-1] for ids in closings if ids and ids[-1] in self.tokenizer.added_tokens_decoder)

    def offer_tools(
        self, messages: Sequence[Message], tools: Sequence[Signature]
    ) -> tuple[list[Message], Any]:
        """Return the messages and the template's `tools` argument that offer these tools."""
        offer = "\n".join([INSTRUCTION, *map(describe_tool, tools)])
        if messages[0]["role"] == "system":
            offer = f"{messages[0]['content']}\n\n{offer}"
            messages = messages[1:]
        return [{"role": "system", "content": offer}, *messages], None

    def read_turn(self, ids: Sequence[int], before: Sequence[int], tools: Sequence[Signature]) -> Turn:
        """Parse the tokens of a turn, which follow the tokens `before`."""
        text = decode_texts(self.tokenizer, [ids])[0].rpartition(THINK_END)[2].strip()
        if not _CALL.match(text):
            tagged = read_text(
                text
            )  # as an adapter writes them that was trained with `tasks.tool_format=text`
            return tagged if tagged.calls else Turn(text)
        calls = parse_calls(text, tools)
        return Turn("", calls) if calls else Turn(text, problem="invalid syntax; texts need quotes")

    def write_turn(self, turn: Turn) -> list[int]:
        """Return the tokens with which the model would write a turn."""
        prompt = self._render([_USER], is_open=True)
        whole = self._render([_USER, self._build_message(turn)], is_open=False)
        shared = re.sub(r"<[^<>\s]*\Z", "", commonprefix([prompt, whole]))  # they may differ within a tag
        ids = self._encode(fit_reasoning(Prompt(prompt), whole[len(shared) :]))
        end = next((index for index, token in enumerate(ids) if token in self.end_ids), None)
        return [*ids, self.tokenizer.eos_token_id] if end is None else ids[: end + 1]

    def start_call(self, name: str) -> list[int]:
        """Return the tokens of a turn that calls a tool, up to its arguments."""
        calls = ({"name": name, "arguments": arguments} for arguments in ({}, {"value": _PROBE}))
        return list(commonprefix([self.write_turn(Turn("", [call])) for call in calls]))

    def encode_results(self, results: Sequence[tuple[str, str]]) -> list[int]:
        """Return the tokens from the end of a turn to the start of the next, with the (tool, text) `results`."""
        return self._split_turns([(name, self.escape(text)) for name, text in results])[1]

    def encode_follow_up(self, text: str) -> list[int]:
        """Return the tokens from the end of a reply to the start of the next turn, with a user's message."""
        return self._split_after(Turn(_PROBE), [{"role": "user", "content": self.escape(text)}])[1]

    def encode_episode(self, messages: Sequence[Mapping[str, Any]]) -> tuple[list[int], list[int]]:
        """Return the tokens of a row's messages after the prompt, and a 1 for each that the model is to learn."""
        ids: list[int] = []
        learned: list[int] = []
        for message, step in _group_results(messages):
            if isinstance(step, Turn):
                added = self.write_turn(step)
            else:
                added = self.encode_results(step) if step else self.encode_follow_up(message["content"])
                if added[:1] == ids[-1:]:
                    added = added[1:]
            ids += added
            learned += [int(isinstance(step, Turn) and message.get("weight") != 0)] * len(added)
        return ids, learned

    def convert_messages(self, messages: Sequence[Message]) -> tuple[list[Message], list[Signature]]:
        """Return a row's messages with its calls and results in this format, and the tools of its system text."""
        converted = []
        tools: list[Signature] = []
        if messages[0]["role"] == "system":
            system, tools = split_tools(messages[0]["content"])
            converted = [{"role": "system", "content": system}] if system else []
            messages = messages[1:]
        for message, step in _group_results(messages):
            if isinstance(step, Turn) and step.calls:
                converted.append(self._build_message(step))
            elif isinstance(step, list):
                converted += self._build_results(step)
            else:
                converted.append(dict(message))
        return converted, tools

    def encode_target(self, text: str) -> list[int] | None:
        """Return the tokens of a row's answer with calls; None if it has none, or the template cannot write them."""
        with suppress(TemplateError):
            return self.write_turn(turn) if (turn := read_text(text)).calls else None
        return None

    def decode_answer(self, ids: Sequence[int], prompt: Prompt) -> str | None:
        """Return a completion with calls in the form of the rows' answers; None if it has no call."""
        length = next((index + 1 for index, token in enumerate(ids) if token in self.end_ids), len(ids))
        turn = self.read_turn(ids[:length], self._encode(prompt.text), prompt.tools)
        return f"{turn.text}\n{format_calls(turn.calls)}".strip() if turn.calls else None

    def escape[T](self, value: T) -> T:
        """Break up all tags by which a text, or one in a JSON value, could end its message or pose as a call."""
        return with_plain_text(value, self._tags)

    @cached_property
    def _tags(self) -> list[str]:
        """The tokenizer's added tags, and those that the template writes around a call and a result."""
        added = self.tokenizer.added_tokens_decoder.values()
        written = _TAG.findall(self.tokenizer.decode(list(chain(*self._split_turns([("tool", "")])))))
        return list(
            dict.fromkeys(
                [*(one.content for one in added if one.special or _TAG.search(one.content)), *written]
            )
        )

    def _build_message(self, turn: Turn) -> Message:
        return {"role": "assistant", "content": "\n".join(map(format_call, turn.calls)) or turn.text}

    def _build_results(self, results: Sequence[tuple[str, str]]) -> list[Message]:
        return [{"role": "user", "content": "\n".join(f"Result: {text}" for _, text in results)}]

    def _split_turns(
        self, results: Sequence[tuple[str, str]], *, plain: bool = False
    ) -> tuple[list[int], list[int]]:
        """Return the tokens with which the model closes a call, and those from there to its next turn.

        With `plain`, a reply and a user's message take the place of the call and its results.
        """
        if plain or not self.is_native:
            turn = Turn(_PROBE)
            following = ToolFormat._build_results(self, results)
        else:
            call = {"name": results[0][0], "arguments": {"value": _PROBE}}  # some templates allow only one
            turn = Turn("", [call])
            following = self._build_results(results)
        return self._split_after(turn, following)

    def _split_after(self, turn: Turn, following: Sequence[Message]) -> tuple[list[int], list[int]]:
        """Return the tokens that close a turn after its `_PROBE`, and those of the following messages."""
        start = [_USER, self._build_message(turn)]
        closing, whole = (
            self._encode(self._render(messages, is_open=messages is not start).partition(_PROBE)[2])
            for messages in (start, [*start, *following])
        )
        closing = list(commonprefix([closing, whole]))
        while closing and not self.tokenizer.decode(closing[-1:]).strip():
            closing.pop()
        return closing, whole[len(closing) :]

    def _render(self, messages: Sequence[Message], *, is_open: bool) -> str:
        """Apply the chat template; with `is_open`, up to the start of the model's next turn."""
        text = self.tokenizer.apply_chat_template(
            messages, tokenize=False, add_generation_prompt=is_open, enable_thinking=self._thinking
        )
        return close_reasoning(text) if is_open and not self._thinking else str(text)

    def _encode(self, text: str) -> list[int]:
        return list(self.tokenizer(text, add_special_tokens=False, split_special_tokens=False)["input_ids"])


class NativeFormat(ToolFormat):
    """The chat template's own format. Calls are read by the tokenizer's response parser, or else as Hermes's JSON."""

    is_native = True

    def offer_tools(
        self, messages: Sequence[Message], tools: Sequence[Signature]
    ) -> tuple[list[Message], Any]:
        return list(messages), [{"type": "function", "function": tool} for tool in tools]

    def read_turn(self, ids: Sequence[int], before: Sequence[int], tools: Sequence[Signature]) -> Turn:
        from trl.chat_template_utils import parse_response

        written = self.tokenizer.decode(ids)
        text = decode_texts(self.tokenizer, [ids])[0]
        text = text.rpartition(THINK_END)[2].strip()
        if _is_plain_json(text, tools) and not (_TAG.match(self._opening) and self._opening in written):
            return Turn(text)
        calls = []
        with suppress(Exception):  # the parsers raise many kinds of error for malformed text
            if getattr(self.tokenizer, "response_template", None):
                message = parse_response(
                    self.tokenizer, list(ids), list(before), self.offer_tools([], tools)[1]
                )
                calls = [call.get("function", call) for call in message.get("tool_calls") or ()]
                content = message["content"].strip()
            else:
                calls = find_calls(text) or []
                content = text.partition(CALL_START)[0].strip()
            json.dumps(calls, ensure_ascii=False).encode()
            if calls and all(isinstance(call["arguments"], dict) for call in calls):
                return Turn(
                    content, [{"name": call["name"], "arguments": call["arguments"]} for call in calls]
                )
        is_attempt = calls or self._opening in written.rpartition(THINK_END)[2]
        return Turn(text, problem="the tool call is malformed" if is_attempt else "")

    @cached_property
    def _opening(self) -> str:
        """The first tag of a call, or all of the text before the tool's name."""
        ids = self.write_turn(Turn("", [{"name": _PROBE, "arguments": {}}]))
        start = self.tokenizer.decode(ids).rpartition(THINK_END)[2].partition(_PROBE)[0].strip()
        return str(tag[0] if (tag := _TAG.match(start)) else start or CALL_START)

    def _build_message(self, turn: Turn) -> Message:
        calls = [{"type": "function", "id": "call00000", "function": call} for call in turn.calls]
        return {"role": "assistant", "content": turn.text} | ({"tool_calls": calls} if calls else {})

    def _build_results(self, results: Sequence[tuple[str, str]]) -> list[Message]:
        return [
            {"role": "tool", "name": name, "tool_call_id": "call00000", "content": text}
            for name, text in results
        ]

    def is_usable(self) -> bool:
        """Return whether the template shows tools and results, and its own call reads back."""
        parameters = {
            "type": "object",
            "properties": {"value": {"type": "string", "description": "A value."}},
        }
        tool = {"name": "sample_tool", "description": "A tool.", "parameters": parameters}
        turn = Turn("", [{"name": tool["name"], "arguments": {"value": "two words"}}])
        try:
            offer = self.tokenizer.apply_chat_template(
                [_USER], self.offer_tools([], [tool])[1], tokenize=False
            )
            result = self.tokenizer.decode(self.encode_results([("sample_tool", "sample result")]))
            read = self.read_turn(
                self.write_turn(turn), self._encode(self._render([_USER], is_open=True)), [tool]
            )
        except Exception:  # templates raise anything
            return False
        return "sample_tool" in offer and "sample result" in result and read.calls == turn.calls


@lru_cache(maxsize=4)
def choose_tool_format(tokenizer: Any, thinking: bool) -> ToolFormat:
    """Return the native format of a Transformers tokenizer's chat template if it has a usable one, or else ours."""
    if "tool" in str(tokenizer.chat_template):
        from trl.chat_template_utils import add_response_schema

        parsing = copy.copy(tokenizer)
        if not getattr(parsing, "response_template", None):
            with suppress(ValueError):  # an unknown template
                add_response_schema(parsing)
        if (native := NativeFormat(parsing, thinking)).is_usable():
            return native
    return ToolFormat(tokenizer, thinking)


def _group_results(
    messages: Sequence[Mapping[str, Any]],
) -> Iterator[tuple[Mapping[str, Any], Turn | list[tuple[str, str]] | None]]:
    """Yield each of a row's messages with its turn, if it is the model's. Consecutive results come as one list."""
    names: list[str] = []
    for role, group in groupby(messages, key=lambda message: message["role"]):
        if role == "tool":
            yield {}, [(names.pop(0) if names else "tool", one["content"]) for one in group]
            continue
        for message in group:
            turn = read_text(message["content"]) if role == "assistant" else None
            names = [call["name"] for call in turn.calls] if turn else []
            yield message, turn


def read_text(text: str) -> Turn:
    """Return the turn of a row's reply, whose calls are written as in `data/tool_calls.py`."""
    return Turn(text.partition(CALL_START)[0].strip(), find_calls(text) or [] if CALL_START in text else [])


def _is_plain_json(text: str, tools: Sequence[Signature]) -> bool:
    """Return whether a text is a JSON reply, which may have a `name` without being a call."""
    value = parse_nested(text) if text.startswith(("{", "[")) else None
    first = value[0] if value and isinstance(value, list) else value
    if not isinstance(first, dict) or first.keys() & {"arguments", "parameters", "function"}:
        return False
    return all(first.get("name") != tool.get("name") for tool in tools)
