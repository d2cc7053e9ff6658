"""The interface for text generation, used by judges and other callers that only query a model. No torch.

`policy_generation.py` implements it with an agent's policy; a program can pass any function of this form.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from symphony_fl.learning.skills.base import Stop


@dataclass(frozen=True)
class Generated:
    """An answer.

    Attributes
    ----------
    text : without the prompt; one of the choices where there were any.
    confidence
        In [0, 1]: the probability of the chosen text among the choices; without choices the geometric mean probability
        of the tokens.
    tokens : prompt and completion tokens, the answer's cost.
    """

    text: str
    confidence: float
    tokens: int


class Generate(Protocol):
    """Answers prompts, in their order."""

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[Stop] = (),
        seed: int = 0,
    ) -> list[Generated]:
        """Return one answer per prompt.

        Parameters
        ----------
        choices : where given, the answer is one of these texts: the most probable one.
        max_new_tokens, seed : for free text.
        stop : strings that end free text, besides the end of sequence.
        """
        ...
