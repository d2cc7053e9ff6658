"""The supervised targets of a dialogue.

Each assistant's message is a target. Where it asks for a value, the model also learns how a call would go on if it had
to start one: with the values that were stated, and without the others. A program can then tell what is missing.
Of a reply whose wording is not a target, the model only learns that it is not a call.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.sources.tools.starter.dialogues import Dialogue
from symphony_fl.tools.conversation import append_message, encode_conversation, encode_turn
from symphony_fl.tools.episode import Target
from symphony_fl.tools.formats import ToolFormat, choose_tool_format
from symphony_fl.tools.messages import Message
from symphony_fl.tools.tool import Signature

WORDING_WEIGHT = 0.3  # of a reply's tokens after the first, which have many right values
ASKING_SHARE = 0.5  # of the decision's weight where a value is missing, which a program also notices
MARGIN = 6.0  # `decision.py` makes a complete call even at low odds, so those of a needless one must be lower


class Weights(NamedTuple):
    """The weights of a turn's first token, which decides whether it is a call, and of the tool's name."""

    decision: float
    name: float


SELF_PLAY = Weights(0.5, 3.0)  # the starter knows when to call, but not which of these tools


def encode_targets(
    base: Base, form: TaskForm, tools: Sequence[Signature], dialogue: Dialogue, weights: Weights = SELF_PLAY
) -> Iterator[Target]:
    """Yield the targets that fit the model's context."""
    for target in _encode_turns(base, form, tools, dialogue, weights):
        if base.context is None or len(target.prompt) + len(target.ids) <= base.context:
            yield target


def _encode_turns(
    base: Base, form: TaskForm, tools: Sequence[Signature], dialogue: Dialogue, weights: Weights
) -> Iterator[Target]:
    tool_format = choose_tool_format(base.transformers_tokenizer(), form.thinking)
    messages = dialogue.messages
    first = next(index for index, message in enumerate(messages) if message.role == "user") + 1
    prompt = encode_conversation(base, form, dialogue.today, messages[:first], tools)
    openers = dict.fromkeys(tool_format.start_call(tool["name"])[0] for tool in tools)
    for index, message in enumerate(messages[first:], start=first):
        is_learned = bool(message.text or message.calls) and index not in dialogue.unlearned
        if message.role == "assistant" and is_learned:
            yield _weigh_turn(tool_format, prompt, message, weights, is_choice=dialogue.is_choice)
        if call := dialogue.pending.get(index):
            decision = 0.0 if is_learned else -ASKING_SHARE * weights.decision
            yield _weigh_turn(
                tool_format, prompt, Message("assistant", "", [call]), weights._replace(decision=decision)
            )
        elif message.role == "assistant" and not (is_learned or message.calls):
            margin = 0.0 if dialogue.pending or any(one.calls for one in messages) else MARGIN
            yield from (Target(prompt, [token], [-weights.decision], margin) for token in openers)
        if index + 1 < len(messages):
            prompt = append_message(tool_format, prompt, message)


def _weigh_turn(
    tool_format: ToolFormat, prompt: list[int], message: Message, weights: Weights, *, is_choice: bool = False
) -> Target:
    named = len(tool_format.start_call(message.calls[0]["name"])) if message.calls else 0
    ids = encode_turn(tool_format, message)[: named if is_choice else None]
    rest = 1.0 if message.calls else WORDING_WEIGHT
    return Target(
        prompt, ids, [weights.decision, *(weights.name if at < named else rest for at in range(1, len(ids)))]
    )
