"""The mathematics of GRPO as pure functions. `grpo.py` explains the departures from the paper.

Shapes: N prompts, G samples each, B rows, T completion tokens.
"""

from __future__ import annotations

import torch

NORMALIZATIONS = ("dr_grpo", "token", "sequence")
SCALES = ("none", "group")
RATIOS = ("clipped", "truncated", "none")


SAME = 1e-6  # rewards that differ by less do so by rounding


def group_advantages(rewards: torch.Tensor, scale: str = "none") -> torch.Tensor:
    """Subtract its group's mean from each reward [N, G]. ``scale="group"`` also divides by the group's std + 1e-4.

    A group of equal rewards gets exactly 0. In floating point the mean of eight times 0.1 is not 0.1, and
    Adam would take a full-length step along the remainder.
    """
    is_constant = rewards.amax(dim=1, keepdim=True) - rewards.amin(dim=1, keepdim=True) < SAME
    centred = (rewards - rewards.mean(dim=1, keepdim=True)).masked_fill(is_constant, 0.0)
    if scale == "none":
        return centred
    if scale == "group":
        return centred / (rewards.std(dim=1, keepdim=True) + 1e-4)  # n - 1 in the variance, as TRL
    raise ValueError(f"scale_rewards {scale!r}: must be one of {', '.join(SCALES)}")


def compute_likelihood_weights(rewards_NG: torch.Tensor) -> torch.Tensor:
    """Return each group's factor [N, 1] on its advantages: 1 / its success rate, in [1, G].

    MaxRL; Tajwar et al., arXiv 2602.02710. The gradient of a task's mean reward vanishes with its success rate,
    so of two similar tasks that need different actions, one is given up. That of the logarithm does not vanish.
    For rewards of any scale, the rate is the position of the group's mean between its worst and its best reward.
    """
    gains_NG = rewards_NG - rewards_NG.amin(dim=1, keepdim=True)
    best_N1 = gains_NG.amax(dim=1, keepdim=True)
    return torch.where(best_N1 < SAME, 1.0, best_N1 / gains_NG.mean(dim=1, keepdim=True))


def mixed_advantages(
    rewards_NG: torch.Tensor, baseline_N: torch.Tensor | None, weight: float, scale: str = "none"
) -> torch.Tensor:
    """Return (1 - weight) * `group_advantages` + weight * (rewards - baseline), [N, G].

    This is how the shared reward of section 5.2 (4) enters GRPO. Added to the rewards, it would cancel in the
    group mean: (r + s) - mean(r + s) = r - mean(r) for any s and weight. As a baseline it remains: with
    ``scale="none"`` the mixture is r - mean(r) + weight * (mean(r) - baseline). So a group that beats the
    network's recent reward is raised as a whole, and a worse one is lowered. Groups of equal rewards then
    have a gradient, unlike in plain GRPO.

    The baseline is not an additional incentive. One that is independent of the samples (hence the delay)
    changes a policy gradient's variance, not its mean direction (Williams, "Simple statistical
    gradient-following algorithms for connectionist reinforcement learning", 1992).

    Parameters
    ----------
    baseline_N : the shared value of each prompt's skill, [N]; NaN where there is none yet; None where there is none
        at all. Without one, or with ``weight`` 0, advantages are bit-identical to `group_advantages`.
    weight : in [0, 1].
    scale : of the group's part only; with "group" the two parts have different units.

    Raises
    ------
    ValueError
        ``weight`` is out of range, ``baseline_N`` is infinite or not one per prompt, an unknown ``scale``.
    """
    if not 0 <= weight <= 1:
        raise ValueError(f"weight {weight}: must be in [0, 1]")
    relative_NG = group_advantages(rewards_NG, scale)
    if baseline_N is None:
        return relative_NG
    if baseline_N.shape != rewards_NG.shape[:1] or baseline_N.isinf().any():
        raise ValueError(f"baseline: {baseline_N.tolist()}, must be {len(rewards_NG)} finite values or NaN")
    if weight == 0:
        return relative_NG
    baseline_N1 = baseline_N.to(rewards_NG).unsqueeze(1)
    mixed_NG = (1 - weight) * relative_NG + weight * (rewards_NG - baseline_N1)
    return torch.where(baseline_N1.isnan(), relative_NG, mixed_NG)


def k3(logprobs: torch.Tensor, ref_logprobs: torch.Tensor) -> torch.Tensor:
    """Return Schulman's k3 estimate of KL(policy || reference) per token: r - log r - 1, r = reference / policy."""
    log_ratio = ref_logprobs - logprobs
    return log_ratio.exp() - log_ratio - 1


def grpo_loss(
    logprobs: torch.Tensor,
    old_logprobs: torch.Tensor,
    advantages: torch.Tensor,
    mask: torch.Tensor,
    *,
    clip_low: float = 0.2,
    clip_high: float = 0.28,
    kl: float = 0.0,
    ref_logprobs: torch.Tensor | None = None,
    normalization: str = "dr_grpo",
    max_tokens: int,
    ratio: str = "clipped",
    ratio_cap: float = 2.0,
    kl_correction: bool = False,
) -> torch.Tensor:
    """Return the negated objective of DeepSeekMath eq. 3, a scalar that is differentiable in ``logprobs``.

    Parameters
    ----------
    logprobs, old_logprobs, ref_logprobs, mask : [B, T]; masked positions are ignored.
    advantages : [B].
    normalization : the per-token terms are summed and divided "dr_grpo": by B * max_tokens (a constant); "token":
        by the number of tokens of the batch (DAPO; TRL's "bnpo"); "sequence": by each completion's length, then
        averaged over the B rows (the paper; TRL's "grpo").
    max_tokens : the longest completion the sampler allows.
    ratio : the off-policy correction, in terms of r = exp(logprobs - old_logprobs): "clipped": PPO's
        min(r A, clip(r) A); beyond the clip a token has no gradient; "truncated": min(r, ``ratio_cap``) A, through
        which no gradient flows, times the log-probability: truncated importance sampling (Espeholt et al.,
        "IMPALA", arXiv 1802.01561), every token keeps a bounded one; "none": A times the log-probability, as if the
        policy in training had sampled it. All three have the same gradient where r = 1.
    kl_correction : multiply k3 by r, as TRL does. The gradient is then that of KL(policy || reference); k3's own is
        that of KL(reference || policy), which barely resists a token that the reference finds unlikely.

    Raises
    ------
    ValueError
        An unknown normalization or ratio, or ``kl`` > 0 without ``ref_logprobs``.
    """
    keep = mask.bool()
    ratios = (logprobs - old_logprobs).masked_fill(~keep, 0.0).exp()
    advantage = advantages.unsqueeze(1)
    if ratio == "clipped":
        clipped = ratios.clamp(1 - clip_low, 1 + clip_high)
        terms = -torch.minimum(ratios * advantage, clipped * advantage)
    elif ratio in RATIOS:
        weights = ratios.detach().clamp(max=ratio_cap) if ratio == "truncated" else torch.ones_like(ratios)
        terms = -weights * advantage * logprobs
    else:
        raise ValueError(f"ratio {ratio!r}: must be one of {', '.join(RATIOS)}")
    if kl > 0:
        if ref_logprobs is None:
            raise ValueError("a KL term needs ref_logprobs")
        divergence = k3(logprobs.masked_fill(~keep, 0.0), ref_logprobs.masked_fill(~keep, 0.0))
        terms = terms + kl * (divergence * ratios if kl_correction else divergence)
    terms = terms.masked_fill(~keep, 0.0)
    lengths = keep.sum(dim=1)
    if normalization == "dr_grpo":
        return terms.sum() / (len(terms) * max_tokens)
    if normalization == "token":
        return terms.sum() / lengths.sum().clamp(min=1)
    if normalization == "sequence":
        return (terms.sum(dim=1) / lengths.clamp(min=1)).mean()
    raise ValueError(f"normalization {normalization!r}: must be one of {', '.join(NORMALIZATIONS)}")
