"""What an update tells of the tasks it was learnt from: the sparse one-bit update that travels, and a dense one.

The reader knows the adapter from which a round started (all agents of `epidemic` do) and the update. It adds a small
part of the one to the other, and scores a task by how much likelier its right answer has become.

 - membership: does the score tell tasks of the round from others of the same kind? The area under the ROC curve; 0.5 is
   chance (Shokri et al. 2017, "Membership Inference Attacks Against Machine Learning Models", arXiv 1610.05820; the
   difference between two models as in Jagielski et al., arXiv 2205.06369).
 - canary: one task is trained on in every step of the round. Its exposure is log2 of the number of candidates less
   log2 of its rank among them (Carlini et al. 2019, "The Secret Sharer", arXiv 1802.08232); 1.4 bits are expected by
   chance.

The result: rounds, members (tasks per round), and for `dense` and `sent` each the mean over the rounds of `membership`
and `canary_bits` with 95 % intervals.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import torch

from symphony_fl.exchange.codecs.codec import build_codec
from symphony_fl.exchange.selection.selection import build_selection
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import Sampler, TaskSampler
from symphony_fl.toy.symbolic import SYMBOLIC

DENSITY = 0.05
CANDIDATES = 256
"""Tasks that are drawn to be told from those of a round, and from the canary."""
PART = 0.1
"""Of an update that the reader adds: a whole one overshoots for most tasks, which hides what it was made for."""


class _WithCanary:
    """Another sampler's tasks, the first of every step replaced by the canary."""

    def __init__(self, sampler: Sampler, canary: Task) -> None:
        self.sampler = sampler
        self.canary = canary

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        return [self.canary, *self.sampler.sample(n, round, step)[1:]]


def run(rounds: int = 10, steps: int = 4, prompts: int = 16, samples: int = 8) -> dict[str, Any]:
    """The figures above, of single rounds of the embedded model with seeds of their own."""
    names = [skill.name for skill in SYMBOLIC]
    policy = Policy(load_base("tiny"), rank=8, alpha=16.0, plain=True)
    settings = GRPOSettings(
        prompts, samples, learning_rate=3e-3, max_new_tokens=max(s.max_new_tokens for s in SYMBOLIC)
    )
    found: dict[str, list[tuple[float, float]]] = {"dense": [], "sent": []}
    members = 0
    for seed in range(rounds):
        start = policy.initial(seed)
        policy.set(start)
        canary, *others = TaskSampler(names, rounds + seed).sample(CANDIDATES, 0, 0)
        rivals = TaskSampler([canary.skill], rounds + seed).sample(CANDIDATES, 0, 1)
        learner = GRPO(policy, _WithCanary(TaskSampler(names, seed), canary), settings, seed)
        trained = {attempt.task.prompt: attempt.task for attempt in learner.improve(0, steps).attempts}
        dense = policy.get() - start
        members_too = [task for task in trained.values() if task is not canary]
        groups = [
            [canary],
            members_too,
            [task for task in others if task.prompt not in trained],
            [
                task
                for task in {rival.prompt: rival for rival in rivals}.values()
                if task.prompt not in trained
            ],
        ]
        asked = [task for group in groups for task in group]
        ends = np.cumsum([len(group) for group in groups])[:-1]
        before = _likelihoods(policy, start, asked)
        for name, update in (("dense", dense), ("sent", _sent(policy, dense))):
            score = _likelihoods(policy, start + np.float32(PART) * update, asked) - before
            own, inside, outside, same = np.split(score, ends)
            bits = math.log2(same.size + 1) - math.log2(1 + np.sum(same > own[0]))
            found[name].append((_area(inside, outside), bits))
        members += len(trained)
    return {
        "rounds": rounds,
        "members": members / rounds,
        **{name: _figures(values) for name, values in found.items()},
    }


def _sent(policy: Policy, update: np.ndarray) -> np.ndarray:
    """What the others get of it with the main job's exchange, float32 [P]."""
    chosen = build_selection("topk", policy.layout, DENSITY).select(update, 1)
    codec = build_codec("sign")
    sent = np.zeros_like(update)
    sent[chosen] = codec.decode(codec.encode(update[chosen]), chosen.size)
    return sent


def _likelihoods(policy: Policy, adapter: np.ndarray, tasks: Sequence[Task]) -> np.ndarray:
    """Log-probability of each task's right answer, float64 [N]."""
    policy.set(adapter)
    tokenizer = policy.base.tokenizer
    asked, asked_mask = left_padded(tokenizer([t.prompt for t in tasks])["input_ids"], tokenizer.pad_token_id)
    answers = tokenizer([t.answer for t in tasks], add_special_tokens=False)["input_ids"]
    rows = [torch.tensor([*row, tokenizer.eos_token_id]) for row in answers]
    told = torch.nn.utils.rnn.pad_sequence(rows, batch_first=True, padding_value=tokenizer.pad_token_id)
    mask = torch.nn.utils.rnn.pad_sequence([torch.ones_like(row) for row in rows], batch_first=True)
    with torch.no_grad():
        found = completion_logprobs(policy.forward(train=False), asked, asked_mask, told, mask)
    return np.asarray((found * mask).sum(dim=1).double())


def _area(inside: np.ndarray, outside: np.ndarray) -> float:
    """Area under the ROC curve: how often a member scores higher than another task, ties counting half."""
    higher = np.sum(inside[:, None] > outside) + 0.5 * np.sum(inside[:, None] == outside)
    return float(higher) / (inside.size * outside.size)


def _figures(values: Sequence[tuple[float, float]]) -> dict[str, float]:
    found = np.array(values)  # [rounds, 2]
    half = 1.96 * found.std(axis=0, ddof=1) / math.sqrt(len(found))
    return {
        "membership": float(found[:, 0].mean()),
        "membership_interval": float(half[0]),
        "canary_bits": float(found[:, 1].mean()),
        "canary_bits_interval": float(half[1]),
    }
