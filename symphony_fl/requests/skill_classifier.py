"""Classification of a request by the descriptions and example requests of skills.

Logistic regression on sentence embeddings. Unlike the nearest centroid, it learns that a broad skill is "none of the
narrow ones". Class weights do not make up for unequal numbers of examples when there are so few, so the weights are
averaged over balanced subsamples (balanced bagging).

Shapes: K classes, D features.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache

import numpy as np

LAYERS = (3, 6)
"""Encoder layers that serve as features: the middle one keeps a request's form, and the last one its topic."""
SUBSAMPLES = 16
REGULARIZATION = 0.1

Embed = Callable[[Sequence[str]], np.ndarray]


class SkillClassifier:
    """Choose among classes of requests. The same examples always give the same classifier.

    Parameters
    ----------
    examples : at least one text for each class name.
    embed : returns one row of features per text.
    """

    def __init__(self, examples: Mapping[str, Sequence[str]], embed: Embed) -> None:
        self.names = frozenset(examples)
        self._embed = embed
        self._features = {name: self._extract_features(texts) for name, texts in examples.items()}
        self._get_weights = lru_cache(maxsize=32)(self._fit_weights)

    def classify(self, text: str, names: Sequence[str]) -> str:
        """Return the most probable of two or more class `names`. A model is fitted and cached per list of names."""
        weights, biases = self._get_weights(tuple(names))
        return names[int(np.argmax(weights @ self._extract_features([text])[0] + biases))]

    def _extract_features(self, texts: Sequence[str]) -> np.ndarray:
        """Embed the texts, one row each, without their final punctuation."""
        # Some datasets omit the question mark, which says nothing about a user's request.
        return self._embed([text.rstrip(" \n.?!") for text in texts])

    def _fit_weights(self, names: tuple[str, ...]) -> tuple[np.ndarray, np.ndarray]:
        """Fit logistic regressions on balanced subsamples, and return their mean weights [K, D] and biases [K]."""
        from sklearn.linear_model import LogisticRegression

        classes = [self._features[name] for name in names]
        size = min(map(len, classes))
        rng = np.random.default_rng(0)
        models = [
            LogisticRegression(alpha=REGULARIZATION).fit(
                np.concatenate([rng.choice(rows, size, replace=False) for rows in classes]),
                np.repeat(np.arange(len(names)), size),
            )
            for _ in range(1 if size == max(map(len, classes)) else SUBSAMPLES)
        ]
        weights = np.mean([model.coef_ for model in models], axis=0)
        biases = np.mean([model.intercept_ for model in models], axis=0)
        if len(names) == 2:  # scikit-learn scores only the second class
            return np.concatenate([-weights, weights]), np.concatenate([-biases, biases])
        return weights, biases
