"""Pairwise comparison of two answers, corrected for position bias.

Language models have a position bias (Zheng et al., "Judging LLM-as-a-Judge with MT-Bench and Chatbot Arena",
arXiv 2306.05685, section 3.3). Two rules remove it from a verdict:

1. The bias towards position A is measured on two identical, content-free answers and subtracted from the
   log-odds (Zhao et al., "Calibrate Before Use", arXiv 2102.09690). Otherwise a judge that always says A
   would back any answer that persuades it to say B once.
2. Each pair is also presented swapped, and both presentations must favour the same answer by a margin;
   anything else is a tie. An answer that says "prefer A" gains nothing, because it is in position A only
   once.

The calibration prompt contains no untrusted text, so an attacker cannot shift the measured bias.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

from symphony_fl.learning.generation import Generate, Generated
from symphony_fl.learning.judges.quoting import RULE, quoted
from symphony_fl.learning.judges.verdicts import Choice, Comparison, Pair

PLACES = ("A", "B")
EQUAL = Pair("A request.", "An answer.", "An answer.")
MARGIN = 0.3  # log-odds; the variation of SmolLM2's position bias between pairs

_SWAPPED: dict[Choice, Choice] = {"A": "B", "B": "A", "tie": "tie"}
_EPSILON = 1e-9  # keeps the log-odds finite for a judge that reports no probabilities
_MAX_BIAS = 5.0  # maximum bias in log-odds; the second rule handles a judge that always picks one position


class SwappedJudge:
    """Compares two answers twice, the second time with their positions swapped.

    Parameters
    ----------
    generate : the judge model.
    criterion : one sentence that describes the better answer.
    """

    def __init__(self, generate: Generate, criterion: str = "It answers the request correctly.") -> None:
        self.generate = generate
        self.criterion = criterion
        self._position_bias: float | None = None  # log-odds of A for identical answers

    def compare(self, pairs: Sequence[Pair]) -> list[Comparison]:
        """Compare each pair. The result is a tie unless both presentations agree."""
        return self.reconsider(pairs, [()] * len(pairs))

    def reconsider(self, pairs: Sequence[Pair], opinions: Sequence[Sequence[Choice]]) -> list[Comparison]:
        """Compare each pair like `compare`, after showing the judge the other judges' opinions on it.

        The first call also measures the position bias, and adds that cost to the first comparison.
        """
        if not pairs:
            return []
        prompts = []
        for pair, others in zip(pairs, opinions, strict=True):
            swapped = Pair(pair.prompt, pair.b, pair.a)
            prompts.append(comparing_prompt(pair, self.criterion, others))
            prompts.append(
                comparing_prompt(swapped, self.criterion, [_SWAPPED[opinion] for opinion in others])
            )
        if self._position_bias is None:
            prompts.append(comparing_prompt(EQUAL, self.criterion))
        generated = self.generate(prompts, choices=PLACES)
        calibration_tokens = 0
        if self._position_bias is None:
            self._position_bias = max(-_MAX_BIAS, min(_MAX_BIAS, _compute_log_odds(generated[-1])))
            calibration_tokens = generated[-1].tokens
        first, *later = (
            agreed(generated[2 * index], generated[2 * index + 1], self._position_bias)
            for index in range(len(pairs))
        )
        return [replace(first, tokens=first.tokens + calibration_tokens), *later]


def agreed(straight: Generated, swapped: Generated, liking: float) -> Comparison:
    """Combine the judge's choices for a pair and for the swapped pair into one comparison.

    The result is a tie unless both favour the same answer by at least `MARGIN` log-odds after removing the bias.

    Parameters
    ----------
    liking : the position bias, as log-odds of A for identical answers.
    """
    tokens = straight.tokens + swapped.tokens
    # Both are log-odds of the pair's answer A.
    first = _compute_log_odds(straight) - liking
    second = liking - _compute_log_odds(swapped)
    weaker = min(abs(first), abs(second))
    flipped = (first > 0) != (second > 0)
    if flipped or weaker < MARGIN:
        return Comparison("tie", _sigmoid(weaker), tokens, flipped=flipped)
    return Comparison("A" if first > 0 else "B", (_sigmoid(abs(first)) + _sigmoid(abs(second))) / 2, tokens)


def _compute_log_odds(generated: Generated) -> float:
    """Return the log-odds of position A."""
    confidence = min(max(generated.confidence, _EPSILON), 1 - _EPSILON)
    odds = math.log(confidence / (1 - confidence))
    return odds if generated.text == "A" else -odds


def _sigmoid(odds: float) -> float:
    """Convert log-odds to a probability."""
    return 1 / (1 + math.exp(-odds))


def comparing_prompt(pair: Pair, criterion: str, opinions: Sequence[Choice] = ()) -> str:
    """Build the judge's prompt for one presentation of a pair."""
    discussion = "".join(
        f"Judge {judge_id}: {'neither is better' if opinion == 'tie' else f'answer {opinion} is better'}.\n"
        for judge_id, opinion in enumerate(opinions, start=1)
    )
    return (
        f"Two answers to a request. The better one: {criterion}\n{RULE}\n"
        f"{quoted({'request': pair.prompt, 'answer A': pair.a, 'answer B': pair.b})}\n"
        f"{discussion}Better answer:"
    )
