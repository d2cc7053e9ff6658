"""Leakage of training tasks from an update, for the sparse one-bit update that is sent and for a dense one.

The attacker knows the update and the adapter from which the round started, as all agents under `epidemic` do.
It adds a small fraction of the update to the adapter, and scores a task by the increase in the log-likelihood
of its answer.

 - membership: the area under the ROC curve for separating the round's tasks from similar ones; 0.5 is random
   guessing (Shokri et al. 2017, "Membership Inference Attacks Against Machine Learning Models", arXiv
   1610.05820; the difference between two models as in Jagielski et al., arXiv 2205.06369).
 - canary: one task is trained on in every step of the round. Its exposure is log2 of the number of candidates
   minus log2 of its rank among them (Carlini et al. 2019, "The Secret Sharer", arXiv 1802.08232); random
   guessing gives 1.4 bits.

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
"""Tasks sampled as non-members, and as rivals of the canary."""
PART = 0.1
"""The fraction of the update that the attacker adds. A whole update overshoots for most tasks, which hides them."""


class _WithCanary:
    """Wraps a sampler and replaces the first task of every step with the canary."""

    def __init__(self, sampler: Sampler, canary: Task) -> None:
        self.sampler = sampler
        self.canary = canary

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        return [self.canary, *self.sampler.sample(n, round, step)[1:]]


def run(rounds: int = 10, steps: int = 4, prompts: int = 16, samples: int = 8) -> dict[str, Any]:
    """Measure how much one round's update of the toy model leaks its tasks, over `rounds` independent rounds.

    Returns the membership-inference AUC and the canary exposure in bits, for the `dense` update and the `sent` one.
    """
    names = [skill.name for skill in SYMBOLIC]
    policy = Policy(load_base("tiny"), rank=8, alpha=16.0, plain=True)
    settings = GRPOSettings(
        prompts, samples, learning_rate=3e-3, max_new_tokens=max(s.max_new_tokens for s in SYMBOLIC)
    )
    results: dict[str, list[tuple[float, float]]] = {"dense": [], "sent": []}
    members = 0
    for seed in range(rounds):
        start = policy.initial(seed)
        policy.set(start)
        canary, *others = TaskSampler(names, rounds + seed).sample(CANDIDATES, 0, 0)
        rivals = TaskSampler([canary.skill], rounds + seed).sample(CANDIDATES, 0, 1)
        learner = GRPO(policy, _WithCanary(TaskSampler(names, seed), canary), settings, seed)
        trained = {attempt.task.prompt: attempt.task for attempt in learner.improve(0, steps).attempts}
        dense = policy.get() - start
        other_members = [task for task in trained.values() if task is not canary]
        groups = [
            [canary],
            other_members,
            [task for task in others if task.prompt not in trained],
            [
                task
                for task in {rival.prompt: rival for rival in rivals}.values()
                if task.prompt not in trained
            ],
        ]
        asked = [task for group in groups for task in group]
        ends = np.cumsum([len(group) for group in groups])[:-1]
        before = _score_answers(policy, start, asked)
        for name, update in (("dense", dense), ("sent", _compress_update(policy, dense))):
            score = _score_answers(policy, start + np.float32(PART) * update, asked) - before
            canary_score, member_scores, other_scores, rival_scores = np.split(score, ends)
            bits = math.log2(rival_scores.size + 1) - math.log2(1 + np.sum(rival_scores > canary_score[0]))
            results[name].append((_compute_auc(member_scores, other_scores), bits))
        members += len(trained)
    return {
        "rounds": rounds,
        "members": members / rounds,
        **{name: _summarize_rounds(values) for name, values in results.items()},
    }


def _compress_update(policy: Policy, update: np.ndarray) -> np.ndarray:
    """Return the update as peers receive it after top-k selection at `DENSITY` and sign quantization, float32 [P]."""
    chosen = build_selection("topk", policy.layout, DENSITY).select(update, 1)
    codec = build_codec("sign")
    sent = np.zeros_like(update)
    sent[chosen] = codec.decode(codec.encode(update[chosen]), chosen.size)
    return sent


def _score_answers(policy: Policy, adapter: np.ndarray, tasks: Sequence[Task]) -> np.ndarray:
    """Load `adapter` into the policy, and return the log-probability of each task's correct answer, float64 [N]."""
    policy.set(adapter)
    tokenizer = policy.base.tokenizer
    prompt_ids, prompt_mask = left_padded(
        tokenizer([t.prompt for t in tasks])["input_ids"], tokenizer.pad_token_id
    )
    answers = tokenizer([t.answer for t in tasks], add_special_tokens=False)["input_ids"]
    rows = [torch.tensor([*row, tokenizer.eos_token_id]) for row in answers]
    answer_ids = torch.nn.utils.rnn.pad_sequence(rows, batch_first=True, padding_value=tokenizer.pad_token_id)
    mask = torch.nn.utils.rnn.pad_sequence([torch.ones_like(row) for row in rows], batch_first=True)
    with torch.no_grad():
        logprobs = completion_logprobs(policy.forward(train=False), prompt_ids, prompt_mask, answer_ids, mask)
    return np.asarray((logprobs * mask).sum(dim=1).double())


def _compute_auc(inside: np.ndarray, outside: np.ndarray) -> float:
    """Compute the area under the ROC curve: how often a member outscores a non-member, with ties counting half."""
    higher = np.sum(inside[:, None] > outside) + 0.5 * np.sum(inside[:, None] == outside)
    return float(higher) / (inside.size * outside.size)


def _summarize_rounds(values: Sequence[tuple[float, float]]) -> dict[str, float]:
    """Return the means of per-round (membership AUC, canary bits), and their 95 % half-widths as `*_interval`."""
    table = np.array(values)  # [rounds, 2]
    half = 1.96 * table.std(axis=0, ddof=1) / math.sqrt(len(table))
    return {
        "membership": float(table[:, 0].mean()),
        "membership_interval": float(half[0]),
        "canary_bits": float(table[:, 1].mean()),
        "canary_bits_interval": float(half[1]),
    }
