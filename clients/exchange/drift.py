"""Metrics of the divergence between agents (section 6.4, RQ3)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from symphony_fl.exchange.flat import Layout
from symphony_fl.exchange.lora_merge_error import lora_merge_error
from symphony_fl.exchange.rules.rule import Received


def drift(distance: float, adapter: np.ndarray, initial: np.ndarray) -> dict[str, float]:
    """Return the drift metric: `distance` over the distance from the initial adapter, or no metric if that is 0.

    For rules that send values, `distance` is the distance to the neighbours. Otherwise it is the norm of the unsent
    change.
    """
    moved = float(np.linalg.norm(adapter - initial))
    return {"drift": distance / moved} if moved else {}


def distances(
    layout: Layout, adapter: np.ndarray, initial: np.ndarray, received: Sequence[Received]
) -> dict[str, float]:
    """Return the drift, the cosine similarity on the received coordinates, and the LoRA merge error.

    The updates must hold values, not changes.
    """
    gaps = []
    cosines = []
    adapters = [adapter]
    for update in received:
        local_change = adapter[update.indices] - initial[update.indices]
        peer_change = update.values - initial[update.indices]
        norm_product = float(np.linalg.norm(local_change)) * float(np.linalg.norm(peer_change))
        if norm_product:
            cosines.append(float(local_change @ peer_change) / norm_product)
        adapters.append(adapter.copy())
        adapters[-1][update.indices] = update.values
        gaps.append(float(np.linalg.norm(adapters[-1] - adapter)))
    metrics = drift(float(np.mean(gaps)), adapter, initial)
    if cosines:
        metrics["similarity"] = float(np.mean(cosines))
    merge_error = lora_merge_error(layout, adapters)
    return metrics if merge_error is None else metrics | {"merge_error": merge_error}
