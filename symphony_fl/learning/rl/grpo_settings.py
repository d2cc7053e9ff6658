"""The settings of GRPO, the same for our learner (`grpo.py`) and TRL's (`trl_grpo.py`)."""

from __future__ import annotations

from dataclasses import dataclass

from symphony_fl.learning.prompts.task_form import FEW_SHOT, TaskForm
from symphony_fl.learning.rl.grpo_loss import NORMALIZATIONS, RATIOS, SCALES


@dataclass(frozen=True)
class GRPOSettings:
    """The hyperparameters of a step of eq. 7. `grpo.py` explains the choices.

    ``rows_per_pass`` bounds the distinct rows of one forward and backward pass (memory), not the gradient.
    ``ratio`` and ``ratio_cap`` matter where an older policy sampled, or with several inner epochs: see
    `grpo_loss.py`. ``form`` turns tasks into prompts. The learning rate falls linearly over ``decay_rounds``,
    if above 0.

    Raises
    ------
    ValueError
        A count below 1, fewer than 2 samples per prompt, a temperature of 0, an unknown name.
    """

    prompts: int
    samples: int
    learning_rate: float
    max_new_tokens: int
    betas: tuple[float, float] = (0.9, 0.95)
    weight_decay: float = 0.0
    clip_low: float = 0.2
    clip_high: float = 0.28
    kl: float = 0.0
    normalization: str = "dr_grpo"
    scale_rewards: str = "none"
    max_grad_norm: float = 1.0
    temperature: float = 1.0
    inner_epochs: int = 1
    rows_per_pass: int = 64
    ratio: str = "clipped"
    ratio_cap: float = 2.0
    form: TaskForm = FEW_SHOT
    decay_rounds: int = 0
    warmup: int = 0
    kl_correction: bool = False
    truncation_penalty: float = 0.0
    objective: str = "reward"
    explore: int = 0
    optimizer: str = "adamw"
    backtrack: bool = False
    one_component: bool = False

    def compute_rate(self, round: int, step: int = 0, steps: int = 1) -> float:
        """Return the learning rate at `step` (from 0) of the `steps` of a round (from 1).

        It is constant, or falls linearly to ``learning_rate / decay_rounds`` at round ``decay_rounds`` and stays there.
        The run's first ``warmup`` steps take a linearly rising share of that.
        """
        rate = self.learning_rate * min(1.0, (max(0, round - 1) * steps + step + 1) / (self.warmup + 1))
        if not self.decay_rounds:
            return rate
        return rate * max(1, self.decay_rounds - round + 1) / self.decay_rounds

    def __post_init__(self) -> None:
        if self.prompts < 0:
            raise ValueError(f"prompts {self.prompts}: must be at least 0")
        for name in ("max_new_tokens", "inner_epochs", "rows_per_pass"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} {getattr(self, name)}: must be at least 1")
        if self.samples < 2:
            raise ValueError(f"samples {self.samples}: must be at least 2")
        if not self.temperature > 0:
            raise ValueError(f"temperature {self.temperature}: must be above 0")
        if self.normalization not in NORMALIZATIONS:
            raise ValueError(
                f"normalization {self.normalization!r}: must be one of {', '.join(NORMALIZATIONS)}"
            )
        if self.scale_rewards not in SCALES:
            raise ValueError(f"scale_rewards {self.scale_rewards!r}: must be one of {', '.join(SCALES)}")
        if self.ratio not in RATIOS:
            raise ValueError(f"ratio {self.ratio!r}: must be one of {', '.join(RATIOS)}")
