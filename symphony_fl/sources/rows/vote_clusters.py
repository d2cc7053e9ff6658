"""Pooling of label votes over rows with similar words.

A solver that has seen few rows errs on single rows, but much less on the mean of similar ones. So the rows are divided
into one cluster per label, by expectation-maximization over their TF-IDF vectors, starting from the votes (compare
Nigam et al., "Text Classification from Labeled and Unlabeled Documents using EM", 2000). Each row then gets its
cluster's mean vote.

Departure: a cluster does not keep the label that it started from. An agent that lacks a label would otherwise give it
to a part of its largest class.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from scipy.special import softmax

MIN_AGREEMENT = 0.75  # of the clusters with the votes; about 1 on SNIPS, and 0.4 if its texts are shuffled
_STEPS = 5
_CONCENTRATION = 40.0  # log-odds per unit of cosine similarity
_EPSILON = 1e-6


def pool_votes(texts: Sequence[str], votes_PL: np.ndarray) -> np.ndarray | None:
    """Cluster rows by TF-IDF and return each voted row's cluster mean of label log-probabilities, [P, L].

    Returns None if the rows' words do not predict the votes.

    Parameters
    ----------
    texts : the P voted rows, followed by any rows without a vote.
    votes_PL : each voted row's log-probability of each label.
    """
    from sklearn.feature_extraction.text import TfidfVectorizer

    try:
        words_NV = TfidfVectorizer(sublinear_tf=True, min_df=2, max_df=0.9, ngram_range=(1, 2)).fit_transform(
            texts
        )
    except ValueError:  # no word is in some rows only
        return None
    voted = len(votes_PL)
    probabilities_PL = np.exp(votes_PL)
    members_NL = np.pad(probabilities_PL, ((0, len(texts) - voted), (0, 0)))
    has_words_N1 = words_NV.getnnz(axis=1)[:, None] > 0
    for _ in range(_STEPS):
        # A row is compared with the centres of the other rows, so that it does not confirm itself.
        centres_VL = words_NV.T @ members_NL
        own_NL = members_NL * has_words_N1
        products_NL = words_NV @ centres_VL
        squares_NL = (centres_VL**2).sum(axis=0) - 2 * own_NL * products_NL + own_NL**2
        cosines_NL = (products_NL - own_NL) / np.sqrt(np.maximum(squares_NL, 1e-3))
        logits_NL = _CONCENTRATION * cosines_NL + np.log(members_NL.sum(axis=0) + _EPSILON)
        predicted_PL = softmax(logits_NL[:voted], axis=1)
        logits_NL[:voted] += votes_PL
        members_NL = softmax(logits_NL, axis=1)
    if _measure_agreement(predicted_PL, probabilities_PL) < MIN_AGREEMENT:
        return None
    members_PL = members_NL[:voted]
    means_LL = members_PL.T @ votes_PL / (members_PL.sum(axis=0)[:, None] + _EPSILON)
    return np.asarray(members_PL @ means_LL)


def _measure_agreement(predicted_PL: np.ndarray, votes_PL: np.ndarray) -> float:
    """Return Cohen's kappa of two soft labellings, scaled so that the votes have 1 with themselves."""
    expected = predicted_PL.mean(axis=0) @ votes_PL.mean(axis=0)
    observed, best = ((labels_PL * votes_PL).sum(axis=1).mean() for labels_PL in (predicted_PL, votes_PL))
    return float((observed - expected) / max(best - expected, _EPSILON))
