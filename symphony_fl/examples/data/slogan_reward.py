"""A reward function in TRL's form, for slogans.csv. Further columns arrive as keyword arguments."""

from __future__ import annotations

import re
from typing import Any


def score(completions: list[str], business: list[str], **kwargs: Any) -> list[float]:
    """Reward slogans of four to eight different words that name the business."""
    rewards = []
    for text, name in zip(completions, business, strict=True):
        words = re.findall(r"[\w']+", text.lower())
        excess = max(0, 4 - len(words), len(words) - 8)
        variety = len(set(words)) / max(1, len(words))
        rewards.append(variety * (0.5 * (name in words) + 0.5 / (1 + excess)))
    return rewards
