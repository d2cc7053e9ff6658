"""Speculative decoding of a turn. Most of a call is known in advance, and values and replies repeat the conversation.

One pass verifies a guess of the next tokens, so the result equals that of decoding token by token (Leviathan et al.,
"Fast Inference from Transformers via Speculative Decoding", arXiv 2211.17192).

Shapes: V vocabulary.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

import torch

from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.tools.formats import Signature, ToolFormat, Turn

MATCHES = (24, 12, 6, 3, 1)  # characters of the turn's end that are looked up, the most reliable first
MIN_TEXT_MATCH = 3
MAX_GUESS = 10  # tokens
SHORT_GUESS = 3  # cost little more than one, since a pass waits for the weights
_MARK = 975318642

Choose = Callable[[torch.Tensor, Sequence[int]], int]
"""Maps the next token's log-probabilities [V] and the turn so far to a token."""


@dataclass
class Draft:
    """The tokens of a turn so far, with their log-probabilities."""

    ids: list[int] = field(default_factory=list)
    logprobs: list[float] = field(default_factory=list)

    def add(self, token: int, logprobs_V: torch.Tensor) -> None:
        """Append a token of this distribution."""
        self.ids.append(token)
        self.logprobs.append(float(logprobs_V[token]))


def extend_draft(
    reader: SequenceReader,
    prompt: Sequence[int],
    draft: Draft,
    choose: Choose,
    guess: Callable[[Sequence[int]], Sequence[int]],
    is_finished: Callable[[Sequence[int]], bool],
) -> None:
    """Append tokens to a draft until it `is_finished`."""
    while not (draft.ids and is_finished(draft.ids)):
        ids = [*prompt, *draft.ids]
        guessed = list(guess(draft.ids)) if reader.can_crop else []
        guessed = guessed[: reader.context and reader.context - len(ids)]
        rows = reader.read([*ids, *guessed], len(guessed) + 1)
        for logprobs_V, expected in zip(rows, [*guessed, None], strict=True):
            draft.add(token := choose(logprobs_V, draft.ids), logprobs_V)
            if token != expected or is_finished(draft.ids):
                break


class Guesser:
    """Continues a turn as the call of one of the `tools` would, or as `text` does."""

    def __init__(self, tool_format: ToolFormat, tools: Sequence[Signature], text: str) -> None:
        self._format = tool_format
        self._tools = tools
        self._text = text

    def __call__(self, ids: Sequence[int]) -> list[int]:
        written = self._format.tokenizer.decode(ids)
        parts = self._list_parts(written)
        for size in MATCHES:
            ending = written[-size:]
            for part in parts:
                if ending and (rest := part.partition(ending)[2]):
                    return self._encode(rest)[:MAX_GUESS]
            if len(ending) == size >= MIN_TEXT_MATCH and (start := self._text.rfind(ending)) >= 0:
                rest = self._text[start + size :][: 8 * MAX_GUESS]
                return self._encode(rest)[: MAX_GUESS if size == MATCHES[0] else SHORT_GUESS]
        return []

    def _list_parts(self, written: str) -> list[str]:
        """Return the texts between values that can still follow in the call being written, the likeliest first."""
        named = [tool for tool in self._tools if tool["name"] in written]
        if not named:
            return []
        tool = max(named, key=lambda one: (written.rfind(one["name"]), len(one["name"])))
        own = written[written.rfind(tool["name"]) :]
        parts = _split_call(self._format, json.dumps(tool))
        return [part for name, part in parts if not name or name not in own[len(tool["name"]) : -1]]

    def _encode(self, text: str) -> list[int]:
        return list(self._format.tokenizer.encode(text, add_special_tokens=False, split_special_tokens=False))


@lru_cache(maxsize=256)
def _split_call(tool_format: ToolFormat, signature: str) -> list[tuple[str, str]]:
    """Return each parameter with the text from another value to its own, and "" with the call's closing."""
    tool = json.loads(signature)
    schemas = tool["parameters"]["properties"]
    required = tool["parameters"].get("required", ())
    parts = []
    for previous in (str(_MARK), _MARK):
        for name in [*sorted(schemas, key=lambda name: name not in required), ""]:
            is_text = name and schemas[name].get("type", "string") == "string"
            arguments = {"_": previous} | ({name: str(_MARK) if is_text else _MARK} if name else {})
            ids = tool_format.write_turn(Turn("", [{"name": tool["name"], "arguments": arguments}]))
            parts += [(name, part) for part in re.split(str(_MARK), tool_format.tokenizer.decode(ids))[1:2]]
    return parts
