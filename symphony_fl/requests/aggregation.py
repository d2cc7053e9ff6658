"""Several answers to one question become one: votes weighted by confidence.

As "Symphony: A Decentralized Multi-Agent Framework for Scalable Collective Intelligence" (arXiv 2508.20019) aggregates
chains of thought. Answers that are the same text but for case and space are one. A confidence is its agent's own word:
it is bounded, so that two agents of middling confidence outweigh one that claims to be certain.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

LEAST, MOST = 0.25, 0.75
"""Bounds of a vote: no agent's word counts more than three times another's."""


@dataclass(frozen=True)
class Completion:
    """A generated text and its length in tokens. `truncated`: the token limit ended it."""

    text: str
    tokens: int = 0
    truncated: bool = False


@dataclass(frozen=True)
class Answer:
    """One agent's answer.

    Attributes
    ----------
    adapter : digest of the adapter that answered.
    award : identifies the task to the router and the ledger.
    completions, prompt_tokens : all completions and the prompt's length. Token counts need `Request.chat`.
    source : name of the document that the agent retrieved a passage from, if any.
    """

    text: str
    agent: str
    confidence: float
    adapter: bytes = b""
    award: bytes = b""
    completions: tuple[Completion, ...] = ()
    prompt_tokens: int = 0
    source: str = ""


def elected(answers: Sequence[Answer]) -> tuple[Answer, float]:
    """(the answer with most votes, its share of them); of those who gave it, the agent that was most confident.

    Raises
    ------
    ValueError
        There are no answers.
    """
    if not answers:
        raise ValueError("no answers to choose from")
    votes: dict[str, float] = {}
    for answer in answers:
        key = _normal(answer.text)
        votes[key] = votes.get(key, 0.0) + min(max(answer.confidence, LEAST), MOST)
    best = max(votes, key=lambda key: votes[key])
    given = [answer for answer in answers if _normal(answer.text) == best]
    return max(given, key=lambda answer: answer.confidence), votes[best] / sum(votes.values())


def _normal(text: str) -> str:
    return " ".join(text.lower().split())
