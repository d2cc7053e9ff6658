"""Confidence calibration: an agent should solve 80 % of the tasks for which it reports 0.8.

Platt, "Probabilistic outputs for support vector machines" (1999): a logistic curve through past (score, outcome) pairs.
Two numbers are fitted, so 200 outcomes suffice; isotonic regression would need a thousand (Niculescu-Mizil and Caruana,
"Predicting good probabilities with supervised learning", ICML 2005).

The fit is Newton's method with backtracking, as in Lin, Lin and Weng, "A note on Platt's probabilistic outputs for
support vector machines" (2007). Every agent fits after every evaluation, and scipy.optimize takes a second to load.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence

import numpy as np

OUTCOMES = 500  # only the newest outcomes count, because agents change
REFIT = 20  # outcomes between two fits
PULL = 0.1  # L2 regularization towards the identity curve
BINS = 10
_EDGE = 1e-3  # scores are clipped this far from 0 and 1
_STEPS = 100  # maximum Newton steps
_TOLERANCE = 1e-6  # gradient tolerance
_MIN_STEP_SIZE = 1e-6  # minimum step size of the line search


class Calibration:
    """An online mapping from an agent's scores to probabilities.

    Parameters
    ----------
    outcomes : (score in [0, 1], whether the answer was right), oldest first
    """

    def __init__(self, outcomes: Iterable[tuple[float, bool]] = ()) -> None:
        self._outcomes = deque(outcomes, OUTCOMES)
        self._curve = fit(self._outcomes)
        self._new = 0

    def confidence(self, score: float) -> float:
        """Return the probability that an answer with this score is correct."""
        return float(calibrated(np.array([score]), self._curve)[0])

    def learn(self, score: float, right: bool) -> None:
        """Record an answer's `score`, 0 to 1, and whether it was correct (`right`). Refit every `REFIT` outcomes."""
        self._outcomes.append((score, right))
        self._new += 1
        if self._new == REFIT:
            self._curve = fit(self._outcomes)
            self._new = 0


def fit(outcomes: Sequence[tuple[float, bool]]) -> np.ndarray:
    """Fit Platt scaling to (score, correct) pairs, and return (offset, slope) on the log odds, float64 [2].

    The fit is regularized towards the identity (0, 1), which is the result without outcomes.
    """
    prior = np.array([0.0, 1.0])
    if not outcomes:
        return prior
    scores, right = np.array(outcomes, dtype=np.float64).T
    x = _build_design_matrix(scores)  # [n, 2]

    def loss(curve: np.ndarray) -> float:
        """Return the regularized negative log-likelihood."""
        logits = x @ curve
        offset = curve - prior
        return float(np.logaddexp(0.0, logits).sum() - right @ logits + PULL / 2 * offset @ offset)

    curve = prior
    for _ in range(_STEPS):
        probabilities = np.exp(-np.logaddexp(0.0, -x @ curve))
        gradient = x.T @ (probabilities - right) + PULL * (curve - prior)
        if np.abs(gradient).max() < _TOLERANCE:
            break
        hessian = (x.T * probabilities * (1 - probabilities)) @ x + PULL * np.eye(2)
        step = np.linalg.solve(hessian, gradient)
        current_loss = loss(curve)
        step_size = 1.0
        while (
            step_size > _MIN_STEP_SIZE
            and loss(curve - step_size * step) > current_loss - 1e-4 * step_size * gradient @ step
        ):
            step_size /= 2
        curve = curve - step_size * step
    return curve


def calibrated(scores: np.ndarray, curve: np.ndarray) -> np.ndarray:
    """Map scores, float64 [n], to probabilities with a curve from `fit`."""
    return np.asarray(np.exp(-np.logaddexp(0.0, -_build_design_matrix(scores) @ curve)))


def calibration_error(confidences: np.ndarray, outcomes: np.ndarray) -> float:
    """Return the expected calibration error: the mean gap between confidence and accuracy in 10 equal-width bins.

    Guo et al., "On calibration of modern neural networks", ICML 2017.

    Parameters
    ----------
    confidences, outcomes : float64 [n], outcomes 0 or 1
    """
    bins = np.minimum((confidences * BINS).astype(int), BINS - 1)
    gaps = np.bincount(bins, weights=confidences - outcomes, minlength=BINS)
    return float(np.abs(gaps).sum() / confidences.size)


def _build_design_matrix(scores: np.ndarray) -> np.ndarray:
    """Return the design matrix, float64 [n, 2]: ones and the log odds."""
    odds = np.clip(scores, _EDGE, 1 - _EDGE)
    return np.stack([np.ones(scores.size), np.log(odds / (1 - odds))], axis=1)
