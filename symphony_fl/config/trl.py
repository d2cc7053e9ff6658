"""The `GRPOConfig` settings that a recipe can pass to TRL, under TRL's names.

This is an allowlist: recipes reach devices over the network, and other settings write files, contact hosts or
load code.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import Any, Literal

from symphony_fl.config.option import Options, option

_RECIPE_KEYS = {
    "adam_beta1": "learner.beta1",
    "adam_beta2": "learner.beta2",
    "beta": "learner.kl",
    "bf16": "model.dtype",
    "chat_template_kwargs": "tasks.thinking",
    "epsilon": "learner.clip_low",
    "epsilon_high": "learner.clip_high",
    "fp16": "model.dtype",
    "generation_batch_size": "learner.prompts",
    "gradient_accumulation_steps": "learner.prompts",
    "learning_rate": "learner.learning_rate",
    "max_completion_length": "learner.max_new_tokens",
    "max_grad_norm": "learner.max_grad_norm",
    "max_steps": "learner.steps",
    "num_generations": "learner.samples",
    "num_iterations": "learner.inner_epochs",
    "num_train_epochs": "rounds",
    "reward_weights": "tasks.rows[].reward_weights",
    "scale_rewards": "learner.scale_rewards",
    "seed": "seed",
    "temperature": "learner.temperature",
    "use_cpu": "model.device",
    "weight_decay": "learner.weight_decay",
}
_REJECTED = {
    "not allowed, because a recipe must not access files, contact hosts or load code on a device": (
        "*_dir save_* resume_* log_completions* report_to *hub* trackio_* *vllm* trust_remote_code model_init_kwargs "
        "*liger* torch_compile* deepspeed fsdp* ddp_* accelerator_config"
    ),
    "not supported, because completions come from the built-in sampler": (
        "top_p top_k min_p repetition_penalty generation_kwargs cache_implementation *transformers_*"
    ),
    "not supported, because only AdamW's state is kept between rounds": (
        "optim* lr_scheduler_* warmup_* *ref_model* use_adaptive_entropy entropy_coef_* entropy_target"
    ),
    "not needed, because the base model's dropout is always off": "disable_dropout",
}


class TRLConfigOptions(Options):
    """Extra `GRPOConfig` settings."""

    loss_type: Literal["auto", "grpo", "dr_grpo", "dapo", "bnpo", "cispo", "sapo", "luspo", "vespo"] = option(
        "auto", "TRL's loss; auto follows learner.normalization"
    )
    importance_sampling_level: Literal["token", "sequence"] = option(
        "token", "one importance ratio per token, or per sequence (GSPO)"
    )
    delta: float = option(0.0, "upper bound of the unclipped ratio; 0: none", low=0, high=100)
    sapo_temperature_neg: float = option(1.05, "SAPO temperature for negative advantages", above=0, high=100)
    sapo_temperature_pos: float = option(1.0, "SAPO temperature for positive advantages", above=0, high=100)
    vespo_k_neg: float = option(3.0, "VESPO exponent for negative advantages", low=0, high=100)
    vespo_k_pos: float = option(2.0, "VESPO exponent for positive advantages", low=0, high=100)
    vespo_lambda_neg: float = option(2.0, "VESPO decay for negative advantages", low=0, high=100)
    vespo_lambda_pos: float = option(3.0, "VESPO decay for positive advantages", low=0, high=100)
    mask_truncated_completions: bool = option(False, "ignore completions cut off by learner.max_new_tokens")
    top_entropy_quantile: float = option(
        1.0, "fraction of tokens to train on, highest entropy first", above=0, high=1
    )
    entropy_coef: float = option(0.0, "weight of the entropy bonus", low=0, high=10)
    off_policy_mask_threshold: float = option(
        0.0,
        "KL divergence above which samples with a negative advantage are ignored; 0: none",
        low=0,
        high=100,
    )
    use_bias_correction_kl: bool = option(False, "weight the KL term by the importance ratio")
    per_device_train_batch_size: int = option(
        0, "maximum samples per micro-batch; the memory budget may lower it; 0: no maximum", low=0
    )
    gradient_checkpointing: bool = option(
        False, "recompute activations even if the memory budget can hold them"
    )

    @classmethod
    def explain_rejected(cls, key: str) -> str | None:
        """Return the recipe key to set instead of the `GRPOConfig` argument `key`, or why it is barred; else None."""
        if key in _RECIPE_KEYS:
            return f"set {_RECIPE_KEYS[key]} instead"
        for reason, patterns in _REJECTED.items():
            if any(fnmatchcase(key, pattern) for pattern in patterns.split()):
                return reason
        return None

    def dump_overrides(self) -> dict[str, Any]:
        """Return the settings that differ from their defaults."""
        return self.model_dump(exclude_defaults=True)

    def explain_idle(self, normalization: str, kl: float) -> str | None:
        """Return an error message if a setting has no effect, given the learner's normalization and KL weight."""
        if self.loss_type != "auto" and normalization != "dr_grpo":
            return "learner.config.loss_type: replaces learner.normalization; set only one of them"
        if self.use_bias_correction_kl and not kl:
            return "learner.config.use_bias_correction_kl: requires learner.kl above 0"
        if self.delta and self.loss_type in ("cispo", "sapo", "vespo"):
            return f"learner.config.delta: has no effect with loss_type {self.loss_type!r}; remove it"
        for name in self.dump_overrides():
            loss = name.partition("_")[0]
            if loss in ("sapo", "vespo") and loss != self.loss_type:
                return f"learner.config.{name}: requires learner.config.loss_type={loss}"
        return None
