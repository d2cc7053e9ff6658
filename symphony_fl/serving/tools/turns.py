"""The text and the calls in the tokens of a model's turn."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.data.turns import THINK_END
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.stop_strings import before_stop, is_stopped, trim_unsettled
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.requests.aggregation import Completion
from symphony_fl.requests.tool_use import ToolCall, ToolUse, ToolUseError
from symphony_fl.tools.conversation import Conversation

# Where a call or reasoning may begin: at a tag, JSON or a code fence, or with a first word that may be a tool's name.
_POSSIBLE_CALL = re.compile(r"[<\[{`]|\A[\w.-]*(\(|\Z)")


@dataclass(frozen=True)
class ToolTurn:
    """Reads the next turn of a client's conversation."""

    conversation: Conversation
    use: ToolUse
    stop: tuple[str, ...] = ()

    def is_stopped(self, ids: Sequence[int]) -> bool:
        """Return whether a turn has reached a stop string."""
        return bool(self.stop) and is_stopped(
            decode_texts(self.conversation.format.tokenizer, [ids])[0], self.stop
        )

    def read_draft(self, ids: Sequence[int]) -> str:
        """Return the part of an unfinished turn that is certain to be text."""
        text = trim_unsettled(self.conversation.format.tokenizer.decode(ids), self.stop).lstrip()
        return _POSSIBLE_CALL.split(text, maxsplit=1)[0].rstrip()

    def read(self, ids: Sequence[int], *, truncated: bool) -> Completion:
        """Return a turn's text and calls. A turn that is cut off, or has an invalid call, is only text."""
        written = self._remove_stop(list(ids))
        (whole,) = decode_texts(self.conversation.format.tokenizer, [written])
        text = whole.rpartition(THINK_END)[2].strip()
        if truncated or not self.use.allowed:
            return Completion(text, len(ids), truncated)
        turn = self.conversation.format.read_turn(written, self.conversation.ids, self.conversation.shown)
        if not turn.calls:
            return Completion(text, len(ids), invalid_call=bool(turn.problem))
        try:
            calls = tuple(
                ToolCall(call["name"], json.dumps(call["arguments"], ensure_ascii=False))
                for call in turn.calls[: self.use.max_calls]
            )
        except ToolUseError:
            calls = ()
        if not calls or not self.use.permits(calls):
            return Completion(text, len(ids), invalid_call=True)
        content = "" if find_calls(turn.text) else turn.text  # a call in bare JSON is all of the text
        return Completion(content, len(ids), calls=calls)

    def _remove_stop(self, ids: list[int]) -> list[int]:
        """Return the tokens of the text before a stop string."""
        tokenizer = self.conversation.format.tokenizer
        if not self.is_stopped(ids):
            return ids
        text = before_stop(tokenizer.decode(ids), self.stop)
        return list(tokenizer(text, add_special_tokens=False, split_special_tokens=False)["input_ids"])
