"""The supervised steps that train a model's starter on the corpus, and its writer on the users' turns."""

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import batched, cycle, islice
from os.path import commonprefix

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base
from symphony_fl.learning.model.calibration import BATCH_ROWS, Group
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.demonstrations import compute_episode_losses
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.sources.tools.starter.dialogues import Dialogue, read_corpus
from symphony_fl.sources.tools.starter.examples import derive_examples, read_plain_examples
from symphony_fl.sources.tools.starter.location import STARTER
from symphony_fl.sources.tools.targets import Weights, encode_targets
from symphony_fl.tools.episode import Target

STEPS_PER_TOOLSET = 3
WARMUP = 5  # steps
UNDATED_SHARE = 0.3  # of the dialogues without a date in a call, for servers that do not add today's
WRITER_ROWS = 16  # per step
PLAIN_ROWS = 8, 13  # among those in the two halves of the training, whose end decides the style
WEIGHTS = Weights(decision=2.0, name=1.0)
CALIBRATION_TOOLSETS = 16
CALIBRATION_TOOLS = 4  # of each
FORM = TaskForm(chat=True)
_DATE = re.compile(r"\d{4}-\d\d-\d\d")


def train_adapter(policy: Policy, role: str, steps: int, rate: float, report: Callable[[str], None]) -> None:
    """Train a new adapter for a role in `policy`, at a rate that decays linearly."""
    policy.set(policy.initial(0))
    gradient = PolicyGradient(policy, GRPOSettings(1, 2, rate, 96))
    build = build_starter_batches if role == STARTER else build_writer_batches
    for step, targets in enumerate(build(policy.base, steps)):
        gradient.optimizer.rate = rate * min((step + 1) / WARMUP, 1 - step / steps)
        if targets:
            gradient.step(compute_episode_losses(gradient, targets), Meter())
        report(f"{role}: step {step + 1} of {steps}")


def build_starter_batches(base: Base, steps: int) -> Iterator[list[Target]]:
    """Yield a third of one toolset's dialogues per step. Every toolset has one step before any has two."""
    rng = random.Random(0)
    toolsets = [replace(one, dialogues=_shuffle(one.dialogues, rng)) for one in read_corpus()]
    plan = [(one, part) for part in range(STEPS_PER_TOOLSET) for one in _shuffle(toolsets, rng)]
    for toolset, part in islice(cycle(plan), steps):
        tools = _shuffle(toolset.tools, rng)
        yield [
            target
            for dialogue in toolset.dialogues[part::STEPS_PER_TOOLSET]
            for target in encode_targets(base, FORM, tools, _drop_date(dialogue, rng), WEIGHTS)
        ]


def build_writer_batches(base: Base, steps: int) -> Iterator[list[Target]]:
    """Yield each step's examples, from the corpus and from the plain ones."""
    rng = random.Random(0)
    derived, plain = (cycle(_shuffle(pairs, rng)) for pairs in (derive_examples(), read_plain_examples()))
    for step in range(steps):
        count = PLAIN_ROWS[2 * step // steps]
        pairs = [*islice(plain, count), *islice(derived, WRITER_ROWS - count)]
        texts = [
            (text, False) for prompt, completion in pairs for text in (prompt, f"{prompt}{completion}\n")
        ]
        yield [
            Target(prompt, whole[len(prompt) :], [1.0] * (len(whole) - len(prompt)))
            for prompt, whole in batched(prompt_tokens(base.tokenizer, texts), 2, strict=True)
            if base.context is None or len(whole) <= base.context
        ]


def list_calibration_groups(base: Base) -> list[Group]:
    """Return requests with their calls for parts of some toolsets."""
    rng = random.Random(0)
    groups = []
    for toolset in rng.sample(read_corpus(), CALIBRATION_TOOLSETS):
        tools = _shuffle(toolset.tools, rng)[:CALIBRATION_TOOLS]
        names = {tool["name"] for tool in tools}
        targets = [
            target
            for dialogue in _shuffle(toolset.dialogues, rng)
            for calls in [next(one for one in dialogue.messages if one.role == "assistant").calls]
            if calls and all(call["name"] in names for call in calls)
            for target in islice(encode_targets(base, FORM, tools, dialogue), 1)
        ][:BATCH_ROWS]
        if targets:
            context = list(commonprefix([target.prompt[:-1] for target in targets]))
            groups.append(Group([(target.prompt[len(context) :], target.ids) for target in targets], context))
    return groups


def _shuffle[T](items: Sequence[T], rng: random.Random) -> list[T]:
    return rng.sample(list(items), len(items))


def _drop_date(dialogue: Dialogue, rng: random.Random) -> Dialogue:
    """Return the dialogue, sometimes without its date if no call has one."""
    calls = [*(call for message in dialogue.messages for call in message.calls), *dialogue.pending.values()]
    is_dated = rng.random() >= UNDATED_SHARE or _DATE.search(str(calls))
    return dialogue if is_dated else replace(dialogue, today=None)
