"""Probes: every skill in turn, even over levels, by the model's own tasks, and no trace in the adapter."""

from __future__ import annotations

from collections import Counter

import numpy as np
import pytest
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.probes import Probes
from symphony_fl.learning.selfplay.bootstrap import Bootstrap
from symphony_fl.toy.symbolic import SYMBOLIC

torch.set_num_threads(1)
SETTINGS = GRPOSettings(prompts=16, samples=4, learning_rate=3e-3, max_new_tokens=16)
NAMES = ("reverse", "sort", "duplicate", "next", "swap")


@pytest.fixture(scope="module")
def gradient() -> PolicyGradient:
    """A model that was taught to propose tasks of the first three skills."""
    policy = Policy(load_base("tiny"), kind="lora", rank=4, alpha=8.0)
    policy.set(policy.initial(0))
    gradient = PolicyGradient(policy, SETTINGS)
    Bootstrap(SYMBOLIC[:3], steps=80, batch=16, seed=1).teach(gradient)
    return gradient


def test_every_skill_has_its_turn() -> None:
    probes = Probes(NAMES, 4, 2, seed=7, proposed=False)
    turns = [probes.turn(round) for round in range(1, 6)]
    assert all(len(set(turn)) == 2 for turn in turns)
    assert Counter(skill for turn in turns for skill in turn) == dict.fromkeys(NAMES, 2)
    assert Probes(NAMES, 4, 9, seed=7, proposed=False).turn(3)[:0] == [] and len(
        Probes(NAMES, 4, 9, 7, False).turn(3)
    ) == len(NAMES)
    assert probes.turn(1) != Probes(NAMES, 4, 2, seed=8, proposed=False).turn(1)


@pytest.mark.parametrize("proposed", [False, True])
def test_probing_is_deterministic_and_leaves_the_adapter_alone(
    gradient: PolicyGradient, proposed: bool
) -> None:
    before = gradient.policy.get()
    probes = Probes(NAMES[:3], 6, 3, seed=7, proposed=proposed)
    found = probes.probe(gradient, 1, Meter())
    assert np.array_equal(gradient.policy.get(), before)
    assert found == probes.probe(gradient, 1, Meter())
    assert found != probes.probe(gradient, 2, Meter())
    assert set(found) == set(NAMES[:3])
    assert all(0 <= mean <= 1 and 0 < count <= 6 for mean, count in found.values())
    if not proposed:
        assert {count for _, count in found.values()} == {6}


def test_skills_without_valid_proposals_are_not_reported(gradient: PolicyGradient) -> None:
    """`add` was never taught to this model, so it writes no task of it."""
    found = Probes(("reverse", "add"), 6, 2, seed=7, proposed=True).probe(gradient, 1, Meter())
    assert "reverse" in found and "add" not in found
