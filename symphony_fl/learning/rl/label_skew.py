"""Logit adjustment for agents whose labels are skewed.

With plain cross-entropy, every agent spends its update on raising its frequent labels, and the updates cancel. Adding
log(local prior / common prior) to the logits during training removes that term, so all agents fit the same classifier.
The method is known as logit adjustment, or balanced softmax.

Departure: the common prior is not uniform, which would make rare labels frequent. It is that of all agents' rows. A
device knows only its own rows, so it keeps their proportions and corrects only for the labels that it lacks.

A label is several tokens here, so the prior is applied at each branch of the labels' prefix tree.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence

import numpy as np

SMOOTHING = 0.1
"""Share of the common prior in the local one. It keeps some contrast with the labels that an agent lacks."""

Offsets = dict[tuple[int, ...], dict[int, float]]
"""Tokens written so far -> next token -> offset of its logit."""


def estimate_prior(counts: Sequence[int]) -> np.ndarray:
    """Return the labels' probabilities. A label without rows may be any other agent's, and gets the mean count."""
    counts_L = np.array(counts, dtype=float)
    counts_L[counts_L == 0] = counts_L.sum() / max(1, np.count_nonzero(counts_L)) or 1.0
    return np.asarray(counts_L / counts_L.sum())


def compute_offsets(labels: Sequence[Sequence[int]], counts: Sequence[int], pooled: Sequence[int]) -> Offsets:
    """Return log(local / common) of each next token's probability.

    `labels` holds each label's tokens, `counts` its rows at this agent, and `pooled` those at all known agents.
    """
    local: dict[tuple[int, ...], float] = defaultdict(float)
    common: dict[tuple[int, ...], float] = defaultdict(float)
    total = max(1, sum(counts))
    for tokens, count, prior in zip(labels, counts, estimate_prior(pooled).tolist(), strict=True):
        for length in range(len(tokens) + 1):
            prefix = tuple(tokens[:length])
            local[prefix] += (1 - SMOOTHING) * count / total + SMOOTHING * prior
            common[prefix] += prior
    ratios = {prefix: math.log(local[prefix] / common[prefix]) for prefix in local}
    offsets: Offsets = {}
    for prefix, ratio in ratios.items():
        if prefix:
            offsets.setdefault(prefix[:-1], {})[prefix[-1]] = ratio - ratios[prefix[:-1]]
    return offsets
