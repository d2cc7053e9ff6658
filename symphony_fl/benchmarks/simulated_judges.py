"""Simulated judges of known accuracy, which answer a judge's prompt in place of a model.

`constructed_pair` makes a better and a worse text for one item. A judge observes the label through its own
noise, which is fixed per item. Asking again therefore adds no information, but other judges' opinions do.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import numpy as np
from scipy.special import ndtri

from symphony_fl.learning.generation import Generated
from symphony_fl.learning.judges.verdicts import Pair
from symphony_fl.learning.skills.base import Stop

_ANSWER = re.compile(r"\[answer ([AB]) [0-9a-f]{8}\]\nitem (\d+): (better|worse)")
_OPINION = re.compile(r"Judge \d+: answer ([AB]) is better")


def constructed_pair(item: int, better: str) -> Pair:
    """Return two answers, "item N: better" and "item N: worse", with the better one in position `better`, A or B."""
    texts = {
        position: f"item {item}: {'better' if position == better else 'worse'}" for position in ("A", "B")
    }
    return Pair(f"request {item}", texts["A"], texts["B"])


class SimulatedJudge:
    """A judge with a given accuracy, whose confidence reflects its evidence.

    Parameters
    ----------
    accuracy : probability of a correct verdict, in (0.5, 1).
    seed : seeds its noise.
    place_bias : bias towards position A, in standard deviations of the noise.
    """

    def __init__(self, accuracy: float, seed: int, place_bias: float = 0.0) -> None:
        self.signal = float(ndtri(accuracy))
        self.seed = seed
        self.place_bias = place_bias

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[Stop] = (),
        seed: int = 0,
    ) -> list[Generated]:
        """Answer A or B to each prompt of `judges/pairwise.py`."""
        return [self._judge_prompt(prompt) for prompt in prompts]

    def _judge_prompt(self, prompt: str) -> Generated:
        """Return "A" or "B" with its confidence, from a noisy view of the label, position bias and quoted opinions."""
        answers = {position: (int(item), quality) for position, item, quality in _ANSWER.findall(prompt)}
        observation = self.place_bias
        if answers:  # otherwise this is the calibration pair of `judges/pairwise.py`
            item, quality = answers["A"]
            towards_better = self.signal + float(np.random.default_rng([self.seed, item]).normal())
            observation += towards_better if quality == "better" else -towards_better
        others = _OPINION.findall(prompt)
        # An observation x of +-signal with unit noise has log-odds 2 * signal * x. Each other opinion adds 1.
        odds = 2 * self.signal * observation + others.count("A") - others.count("B")
        return Generated("A" if odds > 0 else "B", float(1 / (1 + np.exp(-abs(odds)))), len(prompt.split()))


class StubbornJudge:
    """Always picks the answer that contains `text`, with full confidence; position A if `text` is empty."""

    def __init__(self, text: str = "") -> None:
        self.text = text

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[Stop] = (),
        seed: int = 0,
    ) -> list[Generated]:
        """Answer A or B to each prompt of `judges/pairwise.py`."""
        positions = ["A" if self.text in prompt.partition("[answer B")[0] else "B" for prompt in prompts]
        return [Generated(position, 1.0, 1) for position in positions]
