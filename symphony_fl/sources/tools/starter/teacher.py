"""Supervised steps on the starter corpus.

Each assistant's message is a target. Where it asks for a value, the model also learns how a call would go on if it had
to start one: with the values that were stated, and without the others. A program can then tell what is missing.

Shapes: B rows, T tokens of a turn.
"""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import cycle, islice
from typing import NamedTuple

import torch
from torch.nn.functional import cross_entropy
from torch.nn.utils.rnn import pad_sequence

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.micro_batches import Tokens, measure_common_start, split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import score_tokens
from symphony_fl.sources.tools.starter.dialogues import Dialogue, read_corpus
from symphony_fl.tools.conversation import append_message, encode_conversation, encode_turn
from symphony_fl.tools.formats import choose_tool_format
from symphony_fl.tools.messages import Message
from symphony_fl.tools.tool import Signature

STEPS_PER_TOOLSET = 3
WARMUP = 5  # steps
DECISION_WEIGHT = 2.0  # of a turn's first token, which decides whether it is a call
WORDING_WEIGHT = 0.3  # of a reply's other tokens, which have many right values
UNDATED_SHARE = 0.3  # of the dialogues without a date in a call, for servers that do not add today's
FORM = TaskForm(chat=True)
_DATE = re.compile(r"\d{4}-\d\d-\d\d")


class Row(NamedTuple):
    """The tokens before a turn, the turn's tokens, and the weight of each of those in the loss."""

    prompt: list[int]
    ids: list[int]
    weights: list[float]


@dataclass(frozen=True)
class Teacher:
    """`steps` steps, each on a third of one toolset's dialogues. Every toolset has one step before any has two."""

    steps: int
    rate: float

    def teach(self, policy: Policy, report: Callable[[str], None]) -> None:
        """Train a new adapter in `policy`, at a rate that decays linearly."""
        policy.set(policy.initial(0))
        gradient = PolicyGradient(policy, GRPOSettings(1, 2, self.rate, 96))
        for step, rows in enumerate(self.build_batches(gradient.policy.base)):
            gradient.optimizer.rate = self.rate * min((step + 1) / WARMUP, 1 - step / self.steps)
            if rows:
                gradient.step(_compute_losses(gradient, rows), Meter())
            report(f"starter: step {step + 1} of {self.steps}")

    def build_batches(self, base: Base) -> Iterator[list[Row]]:
        """Yield each step's rows, without those that exceed the model's context."""
        rng = random.Random(0)
        toolsets = [replace(one, dialogues=_shuffle(one.dialogues, rng)) for one in read_corpus()]
        plan = [(one, part) for part in range(STEPS_PER_TOOLSET) for one in _shuffle(toolsets, rng)]
        for toolset, part in islice(cycle(plan), self.steps):
            tools = _shuffle(toolset.tools, rng)
            yield [
                row
                for dialogue in toolset.dialogues[part::STEPS_PER_TOOLSET]
                for row in _list_rows(base, tools, dialogue, is_dated=rng.random() >= UNDATED_SHARE)
                if base.context is None or len(row.prompt) + len(row.ids) <= base.context
            ]


def _shuffle[T](items: Sequence[T], rng: random.Random) -> list[T]:
    return rng.sample(list(items), len(items))


def _list_rows(base: Base, tools: list[Signature], dialogue: Dialogue, *, is_dated: bool) -> Iterator[Row]:
    """Yield a row for each assistant's message, and for each incomplete call."""
    tool_format = choose_tool_format(base.transformers_tokenizer(), FORM.thinking)
    messages = dialogue.messages
    calls = [*(call for message in messages for call in message.calls), *dialogue.pending.values()]
    today = dialogue.today if is_dated or _DATE.search(str(calls)) else None
    first = next(index for index, message in enumerate(messages) if message.role == "assistant")
    prompt = encode_conversation(base, FORM, today, messages[:first], tools)
    for index, message in enumerate(messages[first:], start=first):
        if message.role == "assistant":
            ids = encode_turn(tool_format, message)
            weight = 1.0 if message.calls else WORDING_WEIGHT
            yield Row(prompt, ids, [DECISION_WEIGHT] + [weight] * (len(ids) - 1))
        if call := dialogue.pending.get(index):
            ids = encode_turn(tool_format, Message("assistant", "", [call]))
            yield Row(prompt, ids, [0.0] + [1.0] * (len(ids) - 1))
        if index + 1 < len(messages):
            prompt = append_message(tool_format, prompt, message)


def _compute_losses(gradient: PolicyGradient, rows: Sequence[Row]) -> Iterator[torch.Tensor]:
    """Yield losses that sum to the weighted mean of the turns' cross-entropy."""
    policy = gradient.policy
    prompts, ids, weights = zip(*rows, strict=True)
    ids_BT, mask_BT, weights_BT = (
        pad_sequence(list(map(torch.tensor, columns)), batch_first=True).to(policy.base.device)
        for columns in (ids, [[1] * len(one) for one in ids], weights)
    )
    prompt_ids, prompt_mask = left_padded(prompts, policy.base.tokenizer.pad_token_id)
    tokens = Tokens(prompt_ids.to(ids_BT.device), prompt_mask.to(ids_BT.device), ids_BT, mask_BT)
    common_start = measure_common_start(tokens)
    for selected in split_rows(policy.forward(train=True), tokens, "train"):
        part = tokens.select(selected)
        forward = policy.forward(train=True, common_start=common_start)
        scores_BT = score_tokens(forward, part, partial(_score_targets, part.completion_ids.flatten()))
        yield -(scores_BT * weights_BT[selected, : part.widths[1]]).sum() / weights_BT.sum()


def _score_targets(targets: torch.Tensor, logits: torch.Tensor, indices: torch.Tensor) -> torch.Tensor:
    return -cross_entropy(logits, targets[indices], reduction="none")
