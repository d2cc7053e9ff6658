"""The model's opinion of the values in a call that it has written."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise
from os.path import commonprefix

from symphony_fl.learning.model.sequence_reader import SequenceReader
from symphony_fl.tools.conversation import Conversation, encode_call
from symphony_fl.tools.speculation import Draft
from symphony_fl.tools.tool import Arguments

MAX_OPTIONS = 4  # values that are compared, at one pass each
SEPARATOR = 3  # characters before a parameter's name, where the call could have ended


class CallAuthor:
    """A `grounding.Author` for the first call of `tool` in a draft's text after the position `start`.

    Attributes
    ----------
    start : the position after the tool's name.
    """

    def __init__(
        self, reader: SequenceReader, conversation: Conversation, draft: Draft, tool: str, start: int
    ) -> None:
        self._reader = reader
        self._conversation = conversation
        self._tool = tool
        decode = conversation.format.tokenizer.decode
        self._text = decode(draft.ids).casefold()
        # A character may span several tokens, so none is decoded alone.
        self._ends = [len(decode(draft.ids[:count]).casefold()) for count in range(len(draft.ids) + 1)]
        self._logprobs = draft.logprobs
        self.start = self._text.find(tool.casefold(), start) + len(tool)

    def rate(self, name: str, value: object, *, with_name: bool) -> float:
        """Return the probability of the tokens that spell a parameter's value, and optionally its name; else 0."""
        spelling = "null" if value is None else str(value).casefold()
        key = self._text.find(name.casefold(), self.start)
        first = self._text.find(spelling, max(self.start, key + len(name)))
        if first < 0:
            return 0.0
        last = first + max(1, len(spelling))
        if with_name and key >= 0:
            first = key - SEPARATOR
        pairs = zip(pairwise(self._ends), self._logprobs, strict=True)
        return math.exp(sum(logprob for (start, end), logprob in pairs if start < last and end > first))

    def choose(self, before: Arguments, name: str, values: Sequence[str]) -> str:
        """Return the value of a parameter with which the call is likeliest."""
        prompt = self._conversation.ids
        tool_format = self._conversation.format
        turns = [encode_call(tool_format, self._tool, before | {name: one}) for one in values[:MAX_OPTIONS]]
        context = self._reader.context
        if len(turns) == 1 or (context is not None and len(prompt) + max(map(len, turns)) > context):
            return values[0]
        shared = len(commonprefix(turns))
        closing = len(commonprefix([turn[::-1] for turn in turns]))

        def score(turn: list[int]) -> float:
            own = turn[shared : max(shared + 1, len(turn) - closing)]
            rows = self._reader.read([*prompt, *turn[:shared], *own[:-1]], len(own))
            return float(rows[range(len(own)), own].sum())

        return values[turns.index(max(turns, key=score))]
