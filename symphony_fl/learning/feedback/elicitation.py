"""Active preference inference: ask the question with the largest expected information gain.

Piriyakulkij, Kuleshov and Ellis, "Active Preference Inference using Language Models and Probabilistic
Reasoning", arXiv 2312.12009, which the paper cites as [33] (section 5.5, 4). The user's preference is one of
several hypotheses h with probabilities p(h). A question x has a few possible answers y with known p(y | x,
h). Its expected information gain is the mutual information of answer and hypothesis:

    gain(x) = H(y | x) - sum_h p(h) H(y | x, h)

Hypotheses can be interpretations of a request, or reward models consistent with the preferences so far. In
the second case a question is a pair of answers, and the gain is largest when the models are confident but
disagree.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations

import numpy as np

HYPOTHESES = 1024
PRIOR_SCALE = 2.0  # log-odds per standard deviation of a feature


class PairSelector:
    """Selects the pair of answers whose label is expected to reveal most about a person's preferences.

    The hypotheses are Bradley-Terry reward models, linear in the answers' features, with weights drawn from a normal
    prior. Each prompt is asked about once.

    Parameters
    ----------
    features : for each prompt, the features of its two or more answers, [A, F].
    """

    def __init__(self, features: Sequence[np.ndarray], rng: np.random.Generator) -> None:
        self._pairs = [
            (prompt, *pair)
            for prompt, rows in enumerate(features)
            for pair in combinations(range(len(rows)), 2)
        ]
        differences_QF = np.array([features[prompt][a] - features[prompt][b] for prompt, a, b in self._pairs])
        differences_QF /= np.sqrt(np.square(differences_QF).mean(axis=0)).clip(min=1e-6)
        weights_FH = rng.normal(0.0, PRIOR_SCALE, (differences_QF.shape[1], HYPOTHESES))
        first_QH = (1 + np.tanh(differences_QF @ weights_FH / 2)) / 2
        self._answers_QHY = np.stack([first_QH, 1 - first_QH], axis=-1)
        self._belief_H = np.full(HYPOTHESES, 1 / HYPOTHESES)
        self._open_Q = np.ones(len(self._pairs), dtype=bool)

    def select_pair(self) -> tuple[int, int, int] | None:
        """Return the indices of a prompt and of two of its answers, or None when no prompt is left."""
        if not self._open_Q.any():
            return None
        gain_Q = information_gain(self._belief_H, self._answers_QHY)
        pair = self._pairs[int(np.where(self._open_Q, gain_Q, -1.0).argmax())]
        self._open_Q &= np.array([prompt != pair[0] for prompt, _, _ in self._pairs])
        return pair

    def observe_label(self, pair: tuple[int, int, int], first_wins: bool) -> None:
        """Update the belief with the label of a selected pair.

        `pair` is (prompt, first answer, second answer) from `select_pair`. `first_wins` means the first was preferred.
        """
        likelihood_H = self._answers_QHY[self._pairs.index(pair), :, int(not first_wins)]
        self._belief_H = posterior(self._belief_H, likelihood_H)


def information_gain(prior_H: np.ndarray, answers_QHY: np.ndarray) -> np.ndarray:
    """Compute the expected information gain of each question in nats, float64 [Q].

    Parameters
    ----------
    prior_H : p(h), float64 [H], sums to 1.
    answers_QHY : p(y | x, h), float64 [Q, H, Y], sums to 1 over Y.

    Raises
    ------
    ValueError
        The inputs are not probability distributions, or their shapes do not match.
    """
    _check_distributions(prior_H, answers_QHY)
    predicted_QY = np.einsum("h,qhy->qy", prior_H, answers_QHY)
    gain_Q: np.ndarray = _entropy(predicted_QY) - _entropy(answers_QHY) @ prior_H
    clipped_Q: np.ndarray = np.maximum(gain_Q, 0.0)  # rounding may leave it below 0
    return clipped_Q


def posterior(prior_H: np.ndarray, answer_H: np.ndarray) -> np.ndarray:
    """Compute p(h | answer), float64 [H], from the prior and the likelihood p(answer | h) [H].

    An answer that is impossible under every hypothesis favours none of them, so the prior is returned.
    """
    joint_H = prior_H * answer_H
    total = float(joint_H.sum())
    return joint_H / total if total > 0 else prior_H


def _entropy(probs: np.ndarray) -> np.ndarray:
    """Compute the entropy over the last axis in nats, with 0 log 0 = 0."""
    logs = np.log(probs, where=probs > 0, out=np.zeros_like(probs))
    entropy: np.ndarray = -(probs * logs).sum(axis=-1)
    return entropy


def _check_distributions(prior_H: np.ndarray, answers_QHY: np.ndarray) -> None:
    """Raise ValueError unless the shapes are [H] and [Q, H, Y] and each last axis is a probability distribution."""
    if answers_QHY.ndim != 3 or answers_QHY.shape[1:2] != prior_H.shape:
        raise ValueError(
            f"answers {answers_QHY.shape}: must be [questions, {prior_H.size} hypotheses, answers]"
        )
    for name, probs in (("prior", prior_H), ("answers", answers_QHY)):
        if not ((probs >= 0).all() and np.allclose(probs.sum(axis=-1), 1.0)):
            raise ValueError(f"{name}: must be probabilities that sum to 1")
