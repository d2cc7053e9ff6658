"""Accuracy against epsilon for DPO with randomized labels and for DPO with DP-SGD.

Labels are flipped once (`learning/feedback/privacy.py`). DP-SGD hides whole comparisons from observers of the
agent's updates (`algorithms/private_dpo.py`); its noise is the least that dp-accounting allows for each
epsilon.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from functools import cache

from symphony_fl.benchmarks.feedback.algorithms import learnt_here

EPSILONS = (1.0, 2.0, 4.0, 8.0, math.inf)
PAIRS = 800
STEPS = 8
NOISY = (
    # Noise grows with the parameter count: 896 here, 26,112 with the recipe's adapter.
    "adapter.kind=lora_sb",
    "adapter.rank=8",
    "rounds=1",
    f"feedback.steps={STEPS}",
    f"feedback.batch={PAIRS}",  # full batches; minibatches would need more noise for the same epsilon
    "feedback.replay=0.0125",
    "feedback.learning_rate=0.03",
)


def labels(epsilon: float, seed: int) -> float:
    """Return the held-out preference accuracy after DPO on labels randomized with `epsilon`; infinity flips none."""
    private = () if math.isinf(epsilon) else (f"feedback.label_epsilon={epsilon}",)
    return learnt_here(private, seed)["agreement"]


def records(epsilon: float, seed: int) -> float:
    """Return the held-out preference accuracy after DPO with DP-SGD at `epsilon`; infinity means plain DPO."""
    private: Sequence[str] = ("feedback.preferences=dpo",)
    if not math.isinf(epsilon):
        private = ("feedback.preferences=private_dpo", f"feedback.preferences.noise={noise_for(epsilon)}")
    return learnt_here([*NOISY, *private], seed)["agreement"]


@cache
def noise_for(epsilon: float) -> float:
    """Return the DP-SGD noise multiplier at which `STEPS` full-batch steps together spend `epsilon`."""
    from dp_accounting import GaussianDpEvent, SelfComposedDpEvent, calibrate_dp_mechanism, rdp

    from symphony_fl.learning.privacy.accounting import DELTA, ORDERS

    return float(
        calibrate_dp_mechanism(
            lambda: rdp.RdpAccountant(ORDERS),
            lambda noise: SelfComposedDpEvent(GaussianDpEvent(noise), STEPS),
            epsilon,
            DELTA,
        )
    )
