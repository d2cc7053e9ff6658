"""A reward function in TRL's form, for sentences.csv. Further columns arrive as keyword arguments."""

from __future__ import annotations

import re
from typing import Any


def score(completions: list[str], words: list[str], **kwargs: Any) -> list[float]:
    """Reward example sentences for flash cards: one plain sentence of 6 to 16 words that uses each given word once."""
    rewards = []
    for text, pair in zip(completions, words, strict=True):
        first, second = map(re.escape, pair.split())
        used = [len(re.findall(rf"\b{word}", text.lower())) == 1 for word in (first, second)]
        is_sentence = re.fullmatch(r"[A-Z][\w ,'-]+[.!?]", text.strip()) and 6 <= len(text.split()) <= 16
        repeats_task = re.search(rf"words|sentence|{first}\w* and (\w+ )?{second}", text.lower())
        rewards.append(sum(used) / 2 * (1.0 if is_sentence and not repeats_task else 0.25))
    return rewards
