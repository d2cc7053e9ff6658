"""Logit adjustment for agents whose labels are skewed.

With plain cross-entropy, every agent spends its update on raising its frequent labels, and the updates cancel. Adding
the log of the local label prior to the logits during training removes that term, so all agents fit the same classifier
with a uniform prior. The method is known as logit adjustment, or balanced softmax.

A label is several tokens here, so the prior is applied at each branch of the labels' prefix tree.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence

SMOOTHING = 0.1
"""Share of the uniform prior in the local one. It keeps some contrast with the labels that an agent lacks."""

Offsets = dict[tuple[int, ...], dict[int, float]]
"""Tokens written so far -> next token -> offset of its logit."""


def compute_offsets(labels: Sequence[Sequence[int]], counts: Sequence[int]) -> Offsets:
    """Return log(local / uniform) of each next token's probability, from the labels' tokens and local counts."""
    local: dict[tuple[int, ...], float] = defaultdict(float)
    uniform: dict[tuple[int, ...], float] = defaultdict(float)
    total = max(1, sum(counts))
    for tokens, count in zip(labels, counts, strict=True):
        for length in range(len(tokens) + 1):
            prefix = tuple(tokens[:length])
            local[prefix] += (1 - SMOOTHING) * count / total + SMOOTHING / len(labels)
            uniform[prefix] += 1 / len(labels)
    ratios = {prefix: math.log(local[prefix] / uniform[prefix]) for prefix in local}
    offsets: Offsets = {}
    for prefix, ratio in ratios.items():
        if prefix:
            offsets.setdefault(prefix[:-1], {})[prefix[-1]] = ratio - ratios[prefix[:-1]]
    return offsets
