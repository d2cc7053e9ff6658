"""The probability that a turn should be a call.

A small model asks again for values that it has been told, so its own probability of a call is far too low. A complete
call of stated values is strong evidence. `scripts/measure/dialogues.py fit` fits the logistic model that weighs both.
"""

from __future__ import annotations

import math
from typing import NamedTuple


class Findings(NamedTuple):
    """The inputs of the decision.

    Attributes
    ----------
    log_odds : the model's own, of starting a call.
    is_complete : whether it has written a new call whose required values were all stated.
    is_inferred : whether such a call rests on a value in other words, or had a parameter that its tool lacks.
    """

    log_odds: float
    is_complete: bool = False
    is_inferred: bool = False


WEIGHTS = (0.57, 3.61, -0.17)  # of the findings
BIAS = -0.15
MIN_LOG_ODDS = -6.0  # below which even a complete call would lose, so that none is written


def estimate_call(findings: Findings, *, after_results: bool) -> float:
    """Return the probability that a call is due. After results, it is the model's own for a complete call."""
    log_odds = BIAS + sum(weight * value for weight, value in zip(WEIGHTS, findings, strict=True))
    if after_results and findings.is_complete:
        log_odds = findings.log_odds
    return (1 + math.tanh(log_odds / 2)) / 2
