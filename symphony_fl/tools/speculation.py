"""Speculative decoding of a turn.

One pass verifies a guess of the next tokens, so the result equals that of decoding token by token (Leviathan et al.,
"Fast Inference from Transformers via Speculative Decoding", arXiv 2211.17192).

Shapes: V vocabulary.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import torch

from symphony_fl.learning.model.sequence_reader import SequenceReader

Choose = Callable[[torch.Tensor, Sequence[int]], int]
"""Maps the next token's log-probabilities [V] and the turn so far to a token."""


@dataclass
class Draft:
    """The tokens of a turn so far, with their log-probabilities."""

    ids: list[int] = field(default_factory=list)
    logprobs: list[float] = field(default_factory=list)

    def add(self, token: int, logprobs_V: torch.Tensor) -> None:
        """Append a token of this distribution."""
        self.ids.append(token)
        self.logprobs.append(float(logprobs_V[token]))


def extend_draft(
    reader: SequenceReader,
    prompt: Sequence[int],
    draft: Draft,
    choose: Choose,
    guess: Callable[[Sequence[int]], Sequence[int]],
    is_finished: Callable[[Sequence[int]], bool],
) -> None:
    """Append tokens to a draft until it `is_finished`."""
    while not (draft.ids and is_finished(draft.ids)):
        ids = [*prompt, *draft.ids]
        guessed = list(guess(draft.ids)) if reader.can_crop else []
        guessed = guessed[: reader.context and reader.context - len(ids)]
        rows = reader.read([*ids, *guessed], len(guessed) + 1)
        for logprobs_V, expected in zip(rows, [*guessed, None], strict=True):
            draft.add(token := choose(logprobs_V, draft.ids), logprobs_V)
            if token != expected or is_finished(draft.ids):
                break
