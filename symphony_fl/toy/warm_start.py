"""The toy model's warm start, which teaches it the skills and then systematic errors in them.

There are two stages of supervised training on answer tokens, both without the reserved prompts
(`task_sampler.py`):
1. A clean teacher, until the model answers 9 of 10 held-out questions.
2. A careless teacher: right on 65 of 100 easy questions (the easiest third of a skill's difficulties) and on 22 of 100
   others, else with that skill's one typical slip, made at the end of the answer. Greedy accuracy falls to 0.3-0.4.

The second stage *creates* the gap that reinforcement learning then closes. On this model, GRPO shows that
rewards alone recover a latent skill, that the gain transfers between agents, and how many bytes this costs.
It does not show that a model learns a skill it never had.

Several sequences are packed into each row with a block-diagonal mask, which is twice as fast as padding.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import numpy as np
import torch

from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import TaskSampler
from symphony_fl.toy.symbolic import SYMBOLIC, question_of

if TYPE_CHECKING:
    from transformers import LlamaForCausalLM, PreTrainedTokenizerBase

_IGNORED = -100  # label of tokens that cross-entropy ignores


@dataclass(frozen=True)
class WarmStart:
    """The hyperparameters of both stages. They are part of the toy model's digest.

    ``practice`` is the number of tasks per skill in a clean batch, higher for skills that are slow to learn.
    A careless batch has ``careless_batch`` tasks, spread evenly.
    """

    seed: int = 1
    clean_steps: int = 1200
    clean_rate: float = 2e-3
    careless_steps: int = 150
    careless_rate: float = 1e-3
    careless_batch: int = 64
    right_when_easy: float = 0.65
    right_when_hard: float = 0.22
    warm_up: int = 20
    betas: tuple[float, float] = (0.9, 0.98)
    weight_decay: float = 0.1
    max_grad_norm: float = 1.0
    row: int = 32
    practice: dict[str, int] = field(
        default_factory=lambda: {
            "reverse": 8,
            "sort": 9,
            "duplicate": 6,
            "next": 5,
            "swap": 6,
            "rotate": 6,
            "max": 3,
            "min": 3,
            "add": 9,
            "subtract": 9,
        }
    )


def warm_start(
    model: LlamaForCausalLM,
    tokenizer: PreTrainedTokenizerBase,
    start: WarmStart,
    progress: Callable[[int, int], None] | None = None,
) -> None:
    """Train ``model`` in place on correct answers, then on partly wrong ones, and leave it in eval mode.

    ``progress(step, steps)`` is called after every step.
    """
    total = start.clean_steps + start.careless_steps
    done = 0
    stages = (
        (start.clean_steps, start.clean_rate, _iter_clean_batches(start)),
        (start.careless_steps, start.careless_rate, _iter_careless_batches(start)),
    )
    model.train()
    for steps, rate, batches in stages:
        for _ in _train_stage(model, tokenizer, start, steps, rate, batches):
            done += 1
            if progress is not None:
                progress(done, total)
    model.eval()


def slip(skill: str, question: str, answer: str) -> str:
    """Return the correct ``answer`` with the skill's one typical error, for the second training stage.

    Some answers stay correct, such as those of one or two letters.
    """
    if skill in ("reverse", "sort", "rotate", "swap"):
        return answer[:-2] + answer[:-3:-1]  # swap the last two letters
    if skill == "duplicate":
        return answer[:-1]  # the last letter stays single
    if skill == "next":
        return answer[:-1] + question[-1]  # the last letter is copied
    if skill in ("max", "min"):
        return question[-1]  # the last digit of the question
    return str(int(answer) + 1)  # add, subtract: off by one


def _iter_clean_batches(start: WarmStart) -> Iterator[list[tuple[str, str]]]:
    """Yield the first stage's batches of (prompt, correct answer), with ``start.practice`` tasks per skill."""
    samplers = {name: TaskSampler([name], start.seed) for name in start.practice}
    for step in range(start.clean_steps):
        tasks = [t for name, count in start.practice.items() for t in samplers[name].sample(count, 0, step)]
        yield [(task.prompt, task.answer) for task in tasks]


def _iter_careless_batches(start: WarmStart) -> Iterator[list[tuple[str, str]]]:
    """Yield the second stage's batches of (prompt, answer), randomly wrong by `slip`, more often on hard tasks."""
    hardest = {skill.name: skill.difficulties[-1] for skill in SYMBOLIC}
    sampler = TaskSampler(list(hardest), start.seed)
    rng = np.random.default_rng([start.seed, 1])

    def teach(task: Task) -> str:
        """Return the answer to train on: at random, the correct one or the skill's systematic error."""
        easy = 3 * task.difficulty <= hardest[task.skill]
        right = rng.random() < (start.right_when_easy if easy else start.right_when_hard)
        return task.answer if right else slip(task.skill, question_of(task), task.answer)

    for step in range(start.careless_steps):
        yield [(task.prompt, teach(task)) for task in sampler.sample(start.careless_batch, 1, step)]


def _train_stage(
    model: LlamaForCausalLM,
    tokenizer: PreTrainedTokenizerBase,
    start: WarmStart,
    steps: int,
    rate: float,
    batches: Iterator[list[tuple[str, str]]],
) -> Iterator[None]:
    """Take one AdamW step per batch, with linear warm-up and cosine decay to 0. Yield after each step."""
    optimizer = torch.optim.AdamW(
        model.parameters(), lr=rate, betas=start.betas, weight_decay=start.weight_decay, fused=True
    )
    causal = torch.ones(start.row, start.row, dtype=torch.bool).tril()
    for step, pairs in enumerate(batches):
        schedule = min(1.0, (step + 1) / start.warm_up) * 0.5 * (1 + math.cos(math.pi * step / steps))
        for group in optimizer.param_groups:
            group["lr"] = rate * schedule
        ids, labels, positions, segments = pack(encode(tokenizer, pairs), start.row)
        mask = (segments[:, :, None] == segments[:, None, :]) & causal  # [R, row, row]
        hidden = model.model(
            input_ids=ids, position_ids=positions, attention_mask=mask[:, None], use_cache=False
        ).last_hidden_state
        learned = labels != _IGNORED
        loss = torch.nn.functional.cross_entropy(model.lm_head(hidden[learned]), labels[learned])
        optimizer.zero_grad()
        loss.backward()  # type: ignore[no-untyped-call]
        torch.nn.utils.clip_grad_norm_(model.parameters(), start.max_grad_norm)
        optimizer.step()
        yield


def encode(
    tokenizer: PreTrainedTokenizerBase, pairs: list[tuple[str, str]]
) -> list[tuple[list[int], list[int]]]:
    """Tokenize prompts and EOS-terminated answers by table lookup, with the same result as the tokenizer."""
    ids = tokenizer.get_vocab()
    encoded = []
    for prompt, answer in pairs:
        skill = prompt[: prompt.index(">") + 1]
        question = prompt[prompt.index(">") + 1 :]
        encoded.append(
            ([ids[skill], *(ids[c] for c in question)], [*(ids[c] for c in answer), tokenizer.eos_token_id])
        )
    return encoded


def pack(
    sequences: list[tuple[list[int], list[int]]], row: int
) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor, torch.Tensor]:
    """Pack sequences into rows of ``row`` tokens by first-fit decreasing, as four int64 tensors [R, row].

    Returns
    -------
    ids : the tokens.
    labels : the next token if it belongs to an answer, otherwise ignored.
    positions : offsets from each sequence's start.
    segments : the 1-based index of a token's sequence within its row; 0 is padding.
    """
    rows: list[list[tuple[list[int], list[int]]]] = []
    free: list[int] = []
    for prompt, answer in sorted(sequences, key=lambda pair: -len(pair[0]) - len(pair[1])):
        length = len(prompt) + len(answer)
        fit = next((r for r, left in enumerate(free) if left >= length), len(rows))
        if fit == len(rows):
            rows.append([])
            free.append(row)
        rows[fit].append((prompt, answer))
        free[fit] -= length
    ids, positions, segments = (np.zeros((len(rows), row), dtype=np.int64) for _ in range(3))
    labels = np.full((len(rows), row), _IGNORED, dtype=np.int64)
    for r, members in enumerate(rows):
        start = 0
        for segment, (prompt, answer) in enumerate(members, 1):
            end = start + len(prompt) + len(answer)
            ids[r, start:end] = prompt + answer
            labels[r, start + len(prompt) - 1 : end - 1] = answer
            positions[r, start:end] = np.arange(end - start)
            segments[r, start:end] = segment
            start = end
    return tuple(torch.from_numpy(array) for array in (ids, labels, positions, segments))  # type: ignore[return-value]
