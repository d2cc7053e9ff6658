"""Answers as a model should write them after a prompt, so that prompt and target have one ``<think>`` block."""

from __future__ import annotations

import re

from symphony_fl.data.turns import THINK_END, THINK_START
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.markers import REASONING_ENDS
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import ending

EMPTY_BLOCK = f"{THINK_START}\n\n{THINK_END}\n\n"

_TRAILING_BLOCK = re.compile(rf"{THINK_START}\s*(?:{THINK_END}\s*)?\Z")


def format_target(tokenizer: Tokenizer, prompt: Prompt, answer: str) -> str:
    """Convert a gold answer to the completion that should follow the prompt, for supervised training.

    Remove the prompt's prefill, match its ``<think>`` block, and add a leading space if it continues a prompt line.
    """
    answer = answer.strip()
    if prompt.prefill and answer.startswith(prompt.prefill):
        return answer.removeprefix(prompt.prefill)
    target = fit_reasoning(prompt, answer)
    last = prompt.text[-1:]
    continues_line = bool(re.match(r"[\w:,.!?]", last)) if prompt.prefill else not prompt.whole
    needs_space = continues_line and not last.isspace() and not target[:1].isspace()
    return (ending(tokenizer, [" "]) if needs_space else "") + target


def fit_reasoning(prompt: Prompt, reply: str) -> str:
    """Add or remove the reply's ``<think>`` tags to match the reasoning block that the prompt opens or closes.

    After a prompt that closes the block, the reply's own reasoning is dropped. If the prompt expects reasoning and the
    reply has none, the block is left empty.
    """
    tail = prompt.text.rstrip()
    is_opened = reply.startswith(THINK_START)
    is_closed = THINK_END in reply
    if tail.endswith(THINK_START) or prompt.prefill.rfind(THINK_START) > prompt.prefill.rfind(THINK_END):
        if is_opened:
            return reply.removeprefix(THINK_START).lstrip("\n" if prompt.text.endswith("\n") else "")
        return reply if is_closed else f"\n{THINK_END}\n\n{reply}"
    if tail.endswith(REASONING_ENDS) or prompt.prefill:
        return reply.rpartition(THINK_END)[2].lstrip() if is_closed else reply
    if is_closed and THINK_START not in reply:
        return f"{THINK_START}\n{reply}"
    return EMPTY_BLOCK + reply if prompt.thinks and THINK_START not in reply else reply


def close_reasoning(text: str) -> str:
    """Close a reasoning block that a rendered prompt opens at its end, so that the model answers at once."""
    return _TRAILING_BLOCK.sub(EMPTY_BLOCK, text) if text.rstrip().endswith(THINK_START) else text


def append_prefill(text: str, prefill: str) -> str:
    """Append `prefill`, the fixed start of the reply, to a rendered prompt.

    A reasoning block in `prefill` replaces the template's. Otherwise a block that the template opened is closed.
    """
    return (_TRAILING_BLOCK.sub("", text) if THINK_START in prefill else close_reasoning(text)) + prefill
