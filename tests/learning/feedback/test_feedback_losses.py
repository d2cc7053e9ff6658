"""RRHF, SPIN, AWR and PPO against their papers' formulas, written out in plain float64 arithmetic."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.benchmarks.feedback.privacy import STEPS, noise_for
from symphony_fl.learning.feedback.algorithms.awr import awr_loss, awr_weights
from symphony_fl.learning.feedback.algorithms.dpo import dpo_loss
from symphony_fl.learning.feedback.algorithms.group_relative import rloo_advantages
from symphony_fl.learning.feedback.algorithms.ppo import generalized_advantages, ppo_loss
from symphony_fl.learning.feedback.algorithms.rrhf import rrhf_loss
from symphony_fl.learning.feedback.privacy import epsilon_spent, flip_rate
from symphony_fl.learning.privacy.accounting import DELTA
from symphony_fl.learning.rl.token_scores import compute_token_kl

EXACT = {"rel": 1e-12, "abs": 1e-12}


def _drawn(seed: int, *shape: int) -> torch.Tensor:
    return torch.randn(*shape, generator=torch.Generator().manual_seed(seed), dtype=torch.float64)


def _assert_gradient(loss: Callable[[torch.Tensor], torch.Tensor], at: torch.Tensor) -> None:
    """Autograd's gradient is that of central differences."""
    place = at.clone().requires_grad_()
    assert torch.autograd.gradcheck(loss, (place,), eps=1e-6, atol=1e-6)


def _rrhf(logprobs: Sequence[float], lengths: Sequence[int], power: float, weight: float) -> float:
    """Eq. 1 to 4 of arXiv 2304.05302; the first response has the highest score r."""
    p = [told / long**power for told, long in zip(logprobs, lengths, strict=True)]
    ranking = sum(max(0.0, p[i] - p[j]) for i in range(len(p)) for j in range(len(p)) if i > j)  # r_i < r_j
    return ranking - weight * p[0]


@pytest.mark.parametrize(("power", "weight"), [(1.0, 1.0), (0.0, 0.5)])
def test_rrhf(power: float, weight: float) -> None:
    for seed in range(5):
        logprobs, lengths = -_drawn(seed, 4).abs() * 5, torch.tensor([3, 7, 1, 4])
        ours = rrhf_loss(logprobs, lengths, power=power, weight=weight)
        assert ours.item() == pytest.approx(
            _rrhf(logprobs.tolist(), lengths.tolist(), power, weight), **EXACT
        )
    _assert_gradient(lambda told: rrhf_loss(told, lengths, power=power, weight=weight), logprobs)


def test_spin_is_dpo_against_the_previous_iterate() -> None:
    """Eq. 4.7 of arXiv 2401.01335: l(lambda log p(y)/p_t(y) - lambda log p(y')/p_t(y')), l(t) = log(1 + exp(-t))."""
    shown, own, shown_before, own_before = _drawn(0, 4, 6)
    by_hand = [
        math.log1p(math.exp(-0.7 * ((a - c) - (b - d))))
        for a, b, c, d in zip(
            *(part.tolist() for part in (shown, own, shown_before, own_before)), strict=True
        )
    ]
    ours = dpo_loss(shown, own, shown_before, own_before, beta=0.7)
    assert ours.item() == pytest.approx(sum(by_hand) / 6, **EXACT)
    _assert_gradient(lambda told: dpo_loss(told, own, shown_before, own_before, beta=0.7), shown)


@given(st.floats(0.01, 0.45), st.integers(0, 100))
def test_the_robust_loss_of_flipped_labels_is_the_loss_of_the_true_ones(flipped: float, seed: int) -> None:
    """In expectation over the flips, exactly."""
    a, b, c, d = _drawn(seed, 4, 1)
    kept = dpo_loss(a, b, c, d, beta=0.5, flipped=flipped, robust=True)
    turned = dpo_loss(b, a, d, c, beta=0.5, flipped=flipped, robust=True)
    expected = (1 - flipped) * kept + flipped * turned
    assert expected.item() == pytest.approx(dpo_loss(a, b, c, d, beta=0.5).item(), rel=1e-9)


def test_awr() -> None:
    """Eq. 8 of arXiv 1910.00177 with normalized advantages and weights of at most 20, as in the authors' code."""
    rewards, temperature = [0.1, 0.4, -2.0, 5.0, 0.2, 0.3, 0.1, 0.0, 0.1, 0.2, 0.1, 0.1], 0.8
    mean = sum(rewards) / len(rewards)
    spread = math.sqrt(sum((reward - mean) ** 2 for reward in rewards) / len(rewards))
    weights = [min(math.exp((reward - mean) / (spread + 1e-5) / temperature), 20.0) for reward in rewards]
    assert max(weights) == 20.0 and min(weights) < 0.5
    told = awr_weights(torch.tensor(rewards, dtype=torch.float64), temperature=temperature)
    assert told.tolist() == pytest.approx(weights, rel=1e-12)
    assert awr_weights(torch.ones(3), temperature=1.0).tolist() == [1.0] * 3

    logprobs, lengths = -_drawn(1, len(rewards)).abs(), torch.arange(1, len(rewards) + 1)
    by_hand = -sum(w * p for w, p in zip(weights, logprobs.tolist(), strict=True)) / sum(lengths.tolist())
    assert awr_loss(logprobs, told, lengths).item() == pytest.approx(by_hand, **EXACT)
    _assert_gradient(lambda p: awr_loss(p, told, lengths), logprobs)


def _advantages(reward: float, values: Sequence[float], decay: float) -> list[float]:
    """Eq. 16 of arXiv 1506.02438 as a sum, for one completion whose reward comes with the last token."""
    ahead = [*values[1:], 0.0]
    rewards = [0.0] * (len(values) - 1) + [reward]
    errors = [r + v_next - v for r, v_next, v in zip(rewards, ahead, values, strict=True)]
    return [
        sum(decay**step * error for step, error in enumerate(errors[place:])) for place in range(len(errors))
    ]


@pytest.mark.parametrize("decay", [0.0, 0.95, 1.0])
def test_generalized_advantages(decay: float) -> None:
    rewards, values = _drawn(0, 3), _drawn(1, 3, 5)
    lengths = [5, 2, 1]
    mask = torch.tensor([[1] * long + [0] * (5 - long) for long in lengths])
    found = generalized_advantages(rewards, values, mask, decay=decay)
    for row, long in enumerate(lengths):
        by_hand = _advantages(float(rewards[row]), values[row, :long].tolist(), decay)
        assert found[row].tolist() == pytest.approx(by_hand + [0.0] * (5 - long), **EXACT)


def test_ppo() -> None:
    """Eq. 7 of arXiv 1707.06347, the mean over tokens."""
    logprobs, apart, advantages = _drawn(0, 3, 4), 0.4 * _drawn(1, 3, 4), _drawn(2, 3, 4)
    old, mask = logprobs - apart, torch.tensor([[1, 1, 1, 1], [1, 1, 0, 0], [1, 0, 0, 0]])
    total, clipped = 0.0, 0
    for row, token in mask.nonzero().tolist():
        ratio, a = math.exp(apart[row, token]), float(advantages[row, token])
        limited = min(max(ratio, 0.8), 1.2) * a
        total += min(ratio * a, limited)
        clipped += limited < ratio * a
    assert clipped
    ours = ppo_loss(logprobs, old, advantages, mask, clip=0.2)
    assert ours.item() == pytest.approx(-total / int(mask.sum()), **EXACT)
    _assert_gradient(lambda p: ppo_loss(p, old, advantages, mask, clip=0.2), logprobs)


def test_leave_one_out() -> None:
    found = rloo_advantages(torch.tensor([[1.0, 0.0, 0.5], [2.0, 2.0, 2.0]]))
    assert found.tolist() == [[0.75, -0.75, 0.0], [0.0, 0.0, 0.0]]


def kl_divergence(reference: torch.Tensor, logits: torch.Tensor, mask: torch.Tensor) -> torch.Tensor:
    """Compute the mean per-token KL(reference || policy) from both logits [B, T, V] and a mask [B, T]."""
    return (compute_token_kl(reference, logits) * mask).sum() / mask.sum()


def test_rehearsal_kl_divergence() -> None:
    reference, logits = _drawn(0, 2, 3, 5), _drawn(1, 2, 3, 5)
    mask = torch.tensor([[1, 1, 1], [1, 0, 0]])
    by_hand = []
    for row, token in mask.nonzero().tolist():
        p, q = (np.exp(part[row, token].numpy()) for part in (reference, logits))
        p, q = p / p.sum(), q / q.sum()
        by_hand.append(float((p * np.log(p / q)).sum()))
    assert kl_divergence(reference, logits, mask).item() == pytest.approx(np.mean(by_hand), rel=1e-9)
    _assert_gradient(lambda told: kl_divergence(reference, told, mask), logits)
    at_reference = reference.clone().requires_grad_()
    kl_divergence(reference, at_reference, mask).backward()  # type: ignore[no-untyped-call]
    assert at_reference.grad is not None and float(at_reference.grad.abs().max()) < 1e-12


def test_epsilon_matches_dp_accounting() -> None:
    """The PLD accountant gives a slightly lower or equal epsilon; randomized response gives the requested one."""
    pytest.importorskip("dp_accounting")
    from dp_accounting import (
        GaussianDpEvent,
        NeighboringRelation,
        PoissonSampledDpEvent,
        RandomizedResponseDpEvent,
        SelfComposedDpEvent,
        pld,
    )

    event = SelfComposedDpEvent(PoissonSampledDpEvent(0.05, GaussianDpEvent(1.0)), 100)
    told = pld.PLDAccountant().compose(event).get_epsilon(DELTA)
    assert 0.85 * epsilon_spent(1.0, 0.05, 100) < told <= epsilon_spent(1.0, 0.05, 100)
    assert epsilon_spent(1.0, 0.05, 0) == 0.0
    assert epsilon_spent(noise_for(2.0), 1.0, STEPS) == pytest.approx(2.0, abs=1e-3), (
        "of `bench feedback-privacy`"
    )
    for epsilon in (1.0, 4.0):
        replaced = RandomizedResponseDpEvent(2 * flip_rate(epsilon), 2)  # by any of the two labels
        accountant = pld.PLDAccountant(NeighboringRelation.REPLACE_ONE)
        assert accountant.compose(replaced).get_epsilon(0.0) == pytest.approx(epsilon, abs=1e-3)
