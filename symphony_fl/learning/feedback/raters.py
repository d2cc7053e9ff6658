"""The protocol of simulated raters, which plug-ins register as `feedback_sources`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from symphony_fl.learning.feedback.contents import Content


class Raters(Protocol):
    """A source of synthetic feedback whose true scores are known. Results must depend only on the arguments."""

    @property
    def max_new_tokens(self) -> int:
        """Token limit of the completions that `score` is given."""
        ...

    def generate(self, kind: str, seed: int) -> Iterable[Content]:
        """Generate all agents' training feedback of one kind: preference, ranking, reward or demonstration."""
        ...

    def generate_held_out(self, count: int, seed: int) -> Iterable[Content]:
        """Generate preferences on prompts that training never uses."""
        ...

    def score(self, prompt: str, completion: str) -> float:
        """Score a completion in [0, 1]."""
        ...
