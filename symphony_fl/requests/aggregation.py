"""Confidence-weighted voting among several answers to one question.

Follows the aggregation of chains of thought in "Symphony: A Decentralized Multi-Agent Framework for Scalable
Collective Intelligence" (arXiv 2508.20019). Answers that differ only in case and whitespace count as equal.
Confidences are self-reported and therefore clipped, so that two moderately confident agents outweigh one that
claims certainty.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.requests.tool_use import ToolCall

LEAST, MOST = 0.25, 0.75
"""Bounds of a vote's weight: no vote counts more than three times another."""


@dataclass(frozen=True)
class Completion:
    """A generated text and its length in tokens. `truncated`: the token limit ended it.

    `replaced`: a classifier wrote no label, so the text is the most probable one and has no generated tokens.
    `calls`: for the client to execute. `invalid_call`: the text holds a call that is malformed or not allowed.
    """

    text: str
    tokens: int = 0
    truncated: bool = False
    replaced: bool = False
    calls: tuple[ToolCall, ...] = ()
    invalid_call: bool = False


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

    @property
    def replaced(self) -> int:
        """The number of completions that were replaced by a label."""
        return sum(completion.replaced for completion in self.completions)


def describe_replaced(count: int, total: int) -> str:
    """Return the report on `count` of `total` answers that were replaced by a label."""
    return f"replaced {count:,} of {total:,} answers by the most probable label, because the model wrote no label"


def elected(answers: Sequence[Answer]) -> tuple[Answer, float]:
    """Return the winner of a confidence-weighted vote among answers, and its share of the total weight.

    Texts are compared ignoring case and spacing, and each weight is clipped to [0.25, 0.75]. Of the answers with the
    winning text, the most confident is returned.

    Raises
    ------
    ValueError
        There are no answers.
    """
    if not answers:
        raise ValueError("no answers to choose from")
    votes: dict[str, float] = {}
    for answer in answers:
        key = _normalize_text(answer.text)
        votes[key] = votes.get(key, 0.0) + min(max(answer.confidence, LEAST), MOST)
    best = max(votes, key=lambda key: votes[key])
    winners = [answer for answer in answers if _normalize_text(answer.text) == best]
    return max(winners, key=lambda answer: answer.confidence), votes[best] / sum(votes.values())


def _normalize_text(text: str) -> str:
    """Lowercase a text and collapse its whitespace."""
    return " ".join(text.lower().split())
