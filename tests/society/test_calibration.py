"""Confidence against outcomes, where the truth is known."""

from __future__ import annotations

import numpy as np
import pytest
from scipy.optimize import minimize
from scipy.special import expit, logit

from symphony_fl.society.calibration import PULL, Calibration, calibrated, calibration_error, fit


def test_the_error_is_the_gap_in_each_bin_weighted_by_its_answers() -> None:
    confidences = np.array([0.95, 0.95, 0.95, 0.95, 0.1])
    outcomes = np.array([1.0, 1.0, 1.0, 0.0, 0.0])
    assert calibration_error(confidences, outcomes) == pytest.approx(0.8 * (0.95 - 0.75) + 0.2 * 0.1)
    assert calibration_error(np.array([1.0]), np.array([1.0])) == 0.0


def test_without_outcomes_scores_are_unchanged() -> None:
    assert Calibration().confidence(0.3) == pytest.approx(0.3)


def test_the_fit_recovers_a_known_distortion() -> None:
    """Scores whose log odds are 1 + 2 x the truth's: the fit must undo it."""
    rng = np.random.default_rng(0)
    truth = rng.uniform(0.05, 0.95, 20_000)
    odds = np.log(truth / (1 - truth))
    scores = 1 / (1 + np.exp(-(1 + 2 * odds)))
    offset, slope = fit(list(zip(scores.tolist(), (rng.random(truth.size) < truth).tolist(), strict=True)))
    assert offset == pytest.approx(-0.5, abs=0.05)
    assert slope == pytest.approx(0.5, abs=0.03)


@pytest.mark.parametrize("right", [0.0, 0.5, 1.0])
@pytest.mark.parametrize("scores", [[0.0, 0.5, 1.0], [1.0] * 50, [0.0] * 500, [0.2, 0.9, 0.95, 1.0] * 10])
def test_the_fit_is_optimal_even_for_confidently_wrong_scores(scores: list[float], right: float) -> None:
    """Against scipy, on the loss as it stands in the paper."""
    rng = np.random.default_rng(0)
    outcomes = [(score, bool(rng.random() < right)) for score in scores]
    odds = logit(np.clip(scores, 1e-3, 1 - 1e-3))
    signs = np.array([1 if yes else -1 for _, yes in outcomes])

    def loss(curve: np.ndarray) -> float:
        likelihood = -np.logaddexp(0, -signs * (curve[0] + curve[1] * odds)).sum()
        return float(-likelihood + PULL / 2 * (curve[0] ** 2 + (curve[1] - 1) ** 2))

    found = minimize(loss, [0.0, 1.0], method="BFGS", options={"gtol": 1e-7})
    assert loss(fit(outcomes)) <= found.fun + 1e-8
    assert fit(outcomes) == pytest.approx(found.x, abs=1e-3)


def test_overconfident_agents_are_calibrated_by_200_outcomes() -> None:
    """Measured on the next 5,000 answers of each, in the mean over 10 agents."""
    before, after = [], []
    for seed in range(10):
        rng = np.random.default_rng(seed)
        truth = rng.beta(2, 2, 5200)
        scores, right = expit(0.7 + 1.8 * logit(truth)), rng.random(5200) < truth
        curve = fit(list(zip(scores[:200].tolist(), right[:200].tolist(), strict=True)))
        found = calibrated(scores[200:], curve)
        before.append(calibration_error(scores[200:], right[200:].astype(float)))
        after.append(calibration_error(found, right[200:].astype(float)))
    assert np.mean(before) > 0.1
    assert np.mean(after) < 0.05


def test_an_agent_refits_as_outcomes_come() -> None:
    calibration = Calibration()
    for number in range(200):
        calibration.learn(0.9, number % 2 == 0)
    assert calibration.confidence(0.9) == pytest.approx(0.5, abs=0.05)
