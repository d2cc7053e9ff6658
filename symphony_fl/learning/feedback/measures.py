"""What feedback changed: agreement with people on held-out pairs, and fresh answers against those from before."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
import torch

from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.task_form import FEW_SHOT, TaskForm
from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.sampling import generate


def agreement(policy: Policy, pairs: Sequence[Preference], form: TaskForm = FEW_SHOT) -> float:
    """The share of pairs whose chosen completion is the more probable one, per token."""
    forward, device = policy.forward(train=False), policy.parameters()[0].device
    asked = [form.question(policy.base, pair.prompt) for pair in pairs]
    texts = [
        (prompt, text) for prompt, p in zip(asked, pairs, strict=True) for text in (p.chosen, p.rejected)
    ]
    scores = []
    with torch.no_grad():
        for rows in encoded(policy.base.tokenizer, texts, device).split(forward, "score"):
            scores.append(rows.logprobs(forward).sum(dim=1) / rows.completion_mask.sum(dim=1))
    chosen, rejected = torch.cat(scores).view(-1, 2).unbind(dim=1)
    return float((chosen > rejected).float().mean())


def liked(
    policy: Policy, start: np.ndarray, prompts: Sequence[str], judge: Callable[[str, str], float], length: int
) -> tuple[float, float]:
    """(mean judgement of a fresh answer to each prompt, share of them that beat one of the adapter ``start``).

    A tie is half a win. ``length`` is the longest answer, in tokens.
    """
    now = _judged(policy, prompts, judge, length)
    with policy.holding(start):
        before = _judged(policy, prompts, judge, length)
    return float(now.mean()), float(((now > before) + 0.5 * (now == before)).mean())


def _judged(
    policy: Policy, prompts: Sequence[str], judge: Callable[[str, str], float], length: int
) -> np.ndarray:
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
