"""Metrics of feedback training: held-out preference accuracy, and win rate against the initial adapter."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
import torch

from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.feedback.rendering import encode_replies
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.task_form import FEW_SHOT, TaskForm
from symphony_fl.learning.rl.sampling import generate


def agreement(policy: Policy, pairs: Sequence[Preference], form: TaskForm = FEW_SHOT) -> float:
    """Return the fraction of pairs whose chosen completion has the higher per-token log-probability."""
    texts = [(pair.prompt, text) for pair in pairs for text in (pair.chosen, pair.rejected)]
    logprobs, lengths = score_replies(policy, form, texts)
    scores = logprobs / lengths
    return float(np.mean(scores[::2] > scores[1::2]))


def score_replies(
    policy: Policy, form: TaskForm, texts: Sequence[tuple[str, str]]
) -> tuple[np.ndarray, np.ndarray]:
    """Return the log-probability and the token count of each reply in (prompt, reply) texts, both [B]."""
    forward = policy.forward(train=False)
    rows = encode_replies(policy.base, form, texts)
    with torch.no_grad():
        logprobs = torch.cat([part.logprobs(forward).sum(dim=1) for part in rows.split(forward, "score")])
    return logprobs.cpu().numpy(), rows.completion_mask.sum(dim=1).cpu().numpy()


def liked(
    policy: Policy, start: np.ndarray, prompts: Sequence[str], judge: Callable[[str, str], float], length: int
) -> tuple[float, float]:
    """Return the mean judge score of fresh answers, and their win rate against the adapter ``start``.

    A tie counts as half a win. ``length`` is the maximum answer length in tokens.
    """
    after = _sample_and_score(policy, prompts, judge, length)
    with policy.holding(start):
        before = _sample_and_score(policy, prompts, judge, length)
    return float(after.mean()), float(((after > before) + 0.5 * (after == before)).mean())


def _sample_and_score(
    policy: Policy, prompts: Sequence[str], judge: Callable[[str, str], float], length: int
) -> np.ndarray:
    """Sample one answer per prompt at temperature 1 with a fixed seed, and return the judge's scores [B]."""
    texts = generate(
        policy.forward(train=False),
        policy.base.tokenizer,
        prompts,
        max_new_tokens=length,
        temperature=1.0,
        seed=0,
        end_ids=policy.base.end_ids,
    ).texts
    return np.array([judge(prompt, text) for prompt, text in zip(prompts, texts, strict=True)])
