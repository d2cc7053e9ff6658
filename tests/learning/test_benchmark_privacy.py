"""The privacy benchmark: the AUC against a worked example, and one small measurement."""

from __future__ import annotations

import numpy as np
import pytest

from symphony_fl.benchmarks.privacy import _compute_auc, run


def test_auc_matches_a_worked_example() -> None:
    assert _compute_auc(np.array([3.0, 1.0]), np.array([0.0, 1.0, 2.0])) == (3 + 1.5) / 6


@pytest.mark.integration
def test_a_canary_repeated_in_every_step_is_exposed() -> None:
    found = run(rounds=3, steps=4, prompts=8)
    for name in ("dense", "sent"):
        assert 0.5 < found[name]["membership"] < 1 and found[name]["canary_bits"] > 1.44
