"""What feedback changed: agreement with people on held-out pairs, and fresh answers against those from before."""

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
    """The share of pairs whose chosen completion is the more probable one, per token."""
    texts = [(pair.prompt, text) for pair in pairs for text in (pair.chosen, pair.rejected)]
    logprobs, lengths = score_replies(policy, form, texts)
    scores = logprobs / lengths
    return float(np.mean(scores[::2] > scores[1::2]))


def score_replies(
    policy: Policy, form: TaskForm, texts: Sequence[tuple[str, str]]
) -> tuple[np.ndarray, np.ndarray]:
    """Return the log-probability and the token count of each reply in (prompt, reply) texts, both [B]."""
    forward, rows = policy.forward(train=False), encode_replies(policy.base, form, texts)
    with torch.no_grad():
        logprobs = torch.cat([part.logprobs(forward).sum(dim=1) for part in rows.split(forward, "score")])
    return logprobs.cpu().numpy(), rows.completion_mask.sum(dim=1).cpu().numpy()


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
