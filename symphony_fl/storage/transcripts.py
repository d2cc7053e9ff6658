"""An episode as text. Each step starts a line with its role, and its further lines are indented.

    user: Cancel my order. I am ann@example.com.
    call: find_order(email="ann@example.com")
    result: order 4817
    reply: Order 4817 is cancelled.

An episode that stops without a reply has a last step `end` with the reason.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

Step = tuple[str, str]
"""A role and its text."""

_START = re.compile(r"^(user|call|result|reply|end): ", re.MULTILINE)


def format_transcript(steps: Iterable[Step]) -> str:
    """Return the text of an episode's steps."""
    return "\n".join(f"{role}: {text}".replace("\n", "\n  ") for role, text in steps)


def parse_transcript(text: str) -> list[Step]:
    """Return the steps of a transcript; none for any other text."""
    before, *parts = _START.split(text)
    texts = [part.removesuffix("\n").replace("\n  ", "\n") for part in parts[1::2]]
    return [] if before else list(zip(parts[::2], texts, strict=True))
