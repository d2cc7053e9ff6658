"""The detection of a diverging run from its training metrics."""

from __future__ import annotations

from symphony_fl.metrics.history import History
from symphony_fl.metrics.validation import read_validation

LOSS_FACTOR, LOSS_MARGIN = (
    1.5,
    0.5,
)  # above the loss per token at the start
LOSS_ROUNDS = 2
SIGNAL_ROUNDS = 3
MIN_SIGNAL = 0.25  # share of the groups with unequal rewards, from which a round had a learning signal


def find_divergence(history: History) -> str:
    """Return the evidence that training has diverged by the last round, or an empty string.

    With supervised targets, their loss decides. Without, a policy has collapsed if it no longer explores and its
    reward has fallen below the first round's.
    """
    if len(history.mean("train", "refused/diverged")) >= LOSS_ROUNDS:
        return "the model's logits were not finite in several rounds"
    if losses := list(history.mean("train", "supervised/loss").values()):
        start = read_validation(history, 0).get(
            "loss", losses[0]
        )  # the first round may have diverged already
        if len(losses) >= LOSS_ROUNDS and min(losses[-LOSS_ROUNDS:]) > LOSS_FACTOR * start + LOSS_MARGIN:
            return f"the loss rose from {start:.2f} to {losses[-1]:.2f}"
        return ""
    rewards, uniform = (
        list(history.mean("train", name).values()) for name in ("reward/local", "zero_advantage")
    )
    has_lost_signal = (
        len(uniform) > SIGNAL_ROUNDS and min(uniform[-SIGNAL_ROUNDS:]) == 1 >= min(uniform) + MIN_SIGNAL
    )
    if has_lost_signal and rewards and max(rewards[-SIGNAL_ROUNDS:]) < rewards[0]:
        return f"the reward fell from {max(rewards):.2f} to {rewards[-1]:.2f}, and all samples score the same"
    return ""
