"""The whitened optimizer against dense linear algebra, and the check of a round's change."""

import numpy as np
import pytest
import torch
from random_models import character_tokenizer, random_model

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import load_base
from symphony_fl.learning.rl.backtracking import backtrack
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.whitened import DAMPING, SecondMoments, orthogonalize

PAIRS = [("1234+567=", "180123456789"), ("9870+321=", "101918273645")]


def build_gradient(base, **options):
    policy = Policy(base, rank=2, alpha=4.0, layers=1, **options)
    policy.set(policy.initial(0))
    return PolicyGradient(policy, GRPOSettings(0, 2, 1e-3, 16), whiten=True)


def test_the_estimate_converges_and_steps_are_orthonormal_under_it():
    generator = torch.Generator().manual_seed(0)
    vectors = torch.randn(50, 3, generator=generator) @ torch.randn(3, 12, generator=generator)
    moments = SecondMoments(1, 12, torch.device("cpu"))
    for _ in range(300):
        moments.clear()
        moments.add(0, vectors)
        moments.add(0, torch.zeros(9, 12))
        moments.update(0.15)
    units = torch.nn.functional.normalize(vectors)
    damped = 12 * units.T @ units / 50 + DAMPING * torch.eye(12)
    momentum = torch.randn(1, 2, 12, generator=generator)
    torch.testing.assert_close(moments.solve(momentum) @ damped, momentum, atol=0.06, rtol=0)
    (step,) = orthogonalize(momentum, moments)
    torch.testing.assert_close(step @ damped @ step.T, torch.eye(2), atol=0.03, rtol=0)
    assert not orthogonalize(0 * momentum, moments).any()


@pytest.mark.parametrize("width", [32, 256])
def test_both_forward_passes_take_the_same_steps(tmp_path, width):
    random_model("llama", hidden_size=width, intermediate_size=width).save_pretrained(tmp_path)
    character_tokenizer().save_pretrained(tmp_path)
    plain, modules = (build_gradient(load_base(str(tmp_path)), plain=flag) for flag in (True, False))
    start = plain.policy.get()
    for gradient in (plain, modules):
        first = gradient.imitate(PAIRS)
        assert gradient.imitate(PAIRS) < first
    assert plain.policy.layout == modules.policy.layout
    assert len(plain.policy.layout.names) == 14
    difference = np.linalg.norm(plain.policy.get() - modules.policy.get())
    assert difference < 0.02 * np.linalg.norm(plain.policy.get() - start)


def test_a_round_changes_one_component_of_each_factor():
    first = build_gradient(load_base("tiny"))
    first.imitate(PAIRS)
    policy = first.policy
    gradient = PolicyGradient(
        policy, GRPOSettings(0, 2, 1e-3, 16, weight_decay=0.0, one_component=True), whiten=True
    )
    rounds = []
    for pairs in (PAIRS, PAIRS[:1]):
        start = policy.get()
        gradient.start_round()
        losses = [gradient.imitate(pairs) for _ in range(3)]
        assert losses[-1] < losses[0]
        changes = policy.layout.split(policy.get() - start)
        rounds.append(
            [np.flatnonzero(one.any(axis=int("lora_A" in name))).tolist() for name, one in changes.items()]
        )
    assert all(len(components) == 1 for changed in rounds for components in changed)
    assert rounds[0] != rounds[1]


def test_a_restored_state_gives_the_same_step():
    first, second = (build_gradient(load_base("tiny")) for _ in range(2))
    first.imitate(PAIRS)
    second.policy.set(first.policy.get())
    second.load_state(first.state())
    first.imitate(PAIRS)
    second.imitate(PAIRS)
    assert first.digest() == second.digest()
    with pytest.raises(ValueError, match="'axes'"):
        second.load_state(first.state() | {"axes": np.zeros(3)})


@pytest.mark.parametrize(("curvature", "share"), [(1, 1), (20, 0.25), (1e9, 0), (np.nan, 0)])
def test_a_change_is_halved_until_its_loss_is_tolerable(curvature, share):
    policy = build_gradient(load_base("tiny")).policy
    start = np.zeros_like(policy.get())
    policy.set(start + 1)
    assert backtrack(policy, start, lambda: 2 + curvature * policy.get()[0] ** 2) == share
    assert (policy.get() == share).all()
