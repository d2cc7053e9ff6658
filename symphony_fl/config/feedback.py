"""Options of learning from the feedback of people and judges (section 5.5)."""

from __future__ import annotations

from typing import Annotated, Literal

from symphony_fl import registry
from symphony_fl.config.option import Chosen, ComponentOptions, option


class UnusedOptions(ComponentOptions):
    """Store this kind of feedback without training on it."""

    name: Literal["none"] = "none"


class DPOOptions(ComponentOptions):
    """Direct preference optimization: chosen over rejected, relative to a reference policy."""

    name: Literal["dpo"] = "dpo"
    beta: float = option(0.1, "strength of the regularization towards the reference policy", above=0, high=10)
    loss: Literal["sigmoid", "robust"] = option(
        "sigmoid",
        "treatment of label noise: sigmoid smooths labels, robust debiases the loss",
    )
    flipped: float = option(0.0, "assumed fraction of flipped labels", low=0, high=0.49)


class PrivateDPOOptions(ComponentOptions):
    """DPO with DP-SGD: per-comparison gradient clipping and noise."""

    name: Literal["private_dpo"] = "private_dpo"
    beta: float = option(0.1, "strength of the regularization towards the reference policy", above=0, high=10)
    clip: float = option(1.0, "largest norm of one comparison's gradient", above=0, high=1000)
    noise: float = option(
        1.0,
        "noise multiplier, in units of clip; feedback/epsilon reports the privacy loss",
        low=0.3,
        high=1000,
    )


class RRHFOptions(ComponentOptions):
    """RRHF: make higher-ranked completions more probable."""

    name: Literal["rrhf"] = "rrhf"
    weight: float = option(1.0, "weight of the best completion's likelihood", low=0, high=100)


class RewardModelOptions(ComponentOptions):
    """Common options of algorithms that use a reward model."""

    samples: int = option(8, "completions per prompt", low=2, high=1024)
    judge_steps: int = option(40, "reward model optimizer steps per feedback round", low=1)
    judge_rate: float = option(3e-3, "reward model learning rate", above=0, high=1)


class PPOOptions(RewardModelOptions):
    """PPO with a value head and a reward model trained on preferences."""

    name: Literal["ppo"] = "ppo"
    clip: float = option(0.2, "the ratio is clipped to 1 - clip and 1 + clip", above=0, high=0.99)
    epochs: int = option(2, "optimizer steps on each batch of answers", low=1, high=100)
    decay: float = option(0.95, "lambda of generalized advantage estimation", low=0, high=1)


class JudgedGRPOOptions(RewardModelOptions):
    """GRPO with a reward model trained on preferences."""

    name: Literal["grpo"] = "grpo"


class RLOOOptions(RewardModelOptions):
    """REINFORCE with a leave-one-out baseline and a reward model."""

    name: Literal["rloo"] = "rloo"


registry.add(
    "preference_algorithms",
    (UnusedOptions, DPOOptions, PrivateDPOOptions, RRHFOptions, PPOOptions, JudgedGRPOOptions, RLOOOptions),
)


class AWROptions(ComponentOptions):
    """Advantage-weighted regression: imitate completions, weighted by reward."""

    name: Literal["awr"] = "awr"
    temperature: float = option(
        1.0, "temperature in the weights exp(advantage / temperature)", above=0, high=100
    )


registry.add("reward_algorithms", (UnusedOptions, AWROptions))


class SFTOptions(ComponentOptions):
    """Supervised fine-tuning: ideal answers are imitated."""

    name: Literal["sft"] = "sft"


class SPINOptions(ComponentOptions):
    """Self-play fine-tuning: ideal answers are preferred to the agent's own."""

    name: Literal["spin"] = "spin"
    beta: float = option(0.1, "strength of the regularization towards the reference policy", above=0, high=10)


registry.add("demonstration_algorithms", (UnusedOptions, SFTOptions, SPINOptions))


class HomeSourceOptions(ComponentOptions):
    """Feedback imported on the device with `symphony feedback import`."""

    name: Literal["home"] = "home"


class TasteOptions(ComponentOptions):
    """Simulated raters with a hidden preference rule; records are split evenly among agents."""

    name: Literal["taste"] = "taste"
    records: int = option(800, "training records of each kind, summed over agents", low=1, high=100_000)


class FileOptions(ComponentOptions):
    """A file in a `symphony feedback import` format; records are split evenly among agents."""

    name: Literal["file"] = "file"
    path: str = option("", "feedback file; the path starts with / or ~")


class RunSourceOptions(ComponentOptions):
    """Gateway feedback from a finished run; each agent trains on its own records."""

    name: Literal["run"] = "run"
    path: str = option("", "run directory; the path starts with / or ~")


registry.add("feedback_sources", (HomeSourceOptions, FileOptions, RunSourceOptions, TasteOptions))


class NoFeedbackOptions(ComponentOptions):
    """Nothing is learnt from feedback."""

    name: Literal["none"] = "none"


class LessonOptions(ComponentOptions):
    """Train the same adapter on feedback after the task steps."""

    name: Literal["lessons"] = "lessons"
    source: Annotated[ComponentOptions, Chosen("feedback_sources")] = option(
        HomeSourceOptions(), "feedback source"
    )
    preferences: Annotated[ComponentOptions, Chosen("preference_algorithms")] = option(
        DPOOptions(), "algorithm for preferences and rankings"
    )
    rewards: Annotated[ComponentOptions, Chosen("reward_algorithms")] = option(
        UnusedOptions(), "algorithm for rewards and annotated errors"
    )
    demonstrations: Annotated[ComponentOptions, Chosen("demonstration_algorithms")] = option(
        UnusedOptions(), "algorithm for demonstrations"
    )
    documents: bool = option(False, "train on expert documents by next-token prediction")
    first_round: int = option(1, "first feedback round", low=1)
    every: int = option(1, "interval between feedback rounds", low=1)
    steps: int = option(8, "optimizer steps per algorithm and feedback round", low=1)
    batch: int = option(32, "records in each step", low=1, high=65536)
    learning_rate: float = option(1e-3, "AdamW learning rate for feedback steps", above=0, high=1)
    replay: float = option(0.5, "task answers replayed per feedback record", low=0, high=16)
    kl: float = option(
        5.0, "weight of the KL divergence from the reference policy on replayed answers", low=0, high=1000
    )
    reference: Literal["start", "round"] = option(
        "round",
        "reference policy: the run's initial adapter, or the adapter before this round's feedback steps",
    )
    label_epsilon: float = option(
        0.0,
        "epsilon of randomized response, applied once to each preference label; 0: off",
        low=0,
        high=50,
    )


registry.add("feedback", (NoFeedbackOptions, LessonOptions))
