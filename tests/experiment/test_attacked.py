"""Accuracy lost to Byzantine agents, against worked examples."""

from __future__ import annotations

import pytest

from symphony_fl.experiment.attacked import loss_table, losses, silent_twin, with_twins

HARMED = (
    "given_tasks adversary.agents=[3] adversary.attack=scale adversary.attack.strength=9 adversary.rounds=[2]"
)
CALM = "given_tasks adversary.agents=[3] adversary.attack=silent"


def test_the_control_of_an_attack_has_silent_attackers() -> None:
    assert silent_twin(HARMED) == CALM
    assert silent_twin(CALM) is None and silent_twin("given_tasks") is None
    assert with_twins(["fedavg", HARMED, HARMED.replace("scale", "random")]) == [
        "fedavg", CALM, HARMED, HARMED.replace("scale", "random"),
    ]  # fmt: skip


def test_a_loss_is_paired_by_seed() -> None:
    reached = {CALM: (0.8, 0.6, 0.9), HARMED: (0.7, 0.55)}
    rows = [
        {"point": point, "seed": seed, "accuracy_honest": value}
        for point, values in reached.items()
        for seed, value in enumerate(values)
    ]
    (found,) = losses([*rows, {"point": "fedavg", "seed": 0}])
    assert (found.point, found.lost.n) == (HARMED, 2)
    assert found.lost.mean == pytest.approx(0.075) and found.reached.mean == pytest.approx(0.7667, abs=1e-4)
    # t(0.975, 1) = 12.706, s = 0.0354, n = 2
    assert found.lost.half == pytest.approx(12.706 * 0.025, rel=1e-3)
    assert "| 7.5 ± 31.8 | 10.0 |" in loss_table([found])
