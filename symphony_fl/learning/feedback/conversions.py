"""Convert records to the inputs of each algorithm: pairs, rankings, rewards and demonstrations."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from symphony_fl.learning.feedback.contents import (
    Annotation,
    Content,
    Demonstration,
    Preference,
    Ranking,
    Reward,
)


def comparisons(content: Content) -> list[Preference]:
    """Return a record's preference pairs. A ranking gives one pair per two adjacent completions."""
    if isinstance(content, Ranking):
        return [Preference(content.prompt, *pair) for pair in pairwise(content.completions)]
    return [content] if isinstance(content, Preference) else []


def rankings(contents: Iterable[Content]) -> list[Ranking]:
    """Return the rankings among the records, treating a preference as a ranking of two."""
    ranked = []
    for content in contents:
        if isinstance(content, Preference):
            ranked.append(Ranking(content.prompt, (content.chosen, content.rejected)))
        elif isinstance(content, Ranking):
            ranked.append(content)
    return ranked


def ratings(contents: Iterable[Content]) -> list[Reward]:
    """Return the records' rewards. An annotation counts as 0 if it reports a flaw, and otherwise as 1."""
    rewards = []
    for content in contents:
        if isinstance(content, Annotation):
            flawed = bool(content.errors) or content.hallucination
            rewards.append(Reward(content.prompt, content.completion, float(not flawed)))
        elif isinstance(content, Reward):
            rewards.append(content)
    return rewards


def ideals(contents: Iterable[Content]) -> list[Demonstration]:
    """Return the demonstrations among the records."""
    return [content for content in contents if isinstance(content, Demonstration)]
