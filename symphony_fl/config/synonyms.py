"""Names that TRL, PEFT, transformers and Flower use for recipe keys. They serve only as hints in errors."""

from __future__ import annotations

_NAMES = {
    "adapter.rank": ("r", "lora_r", "lora_rank"),
    "adapter.alpha": ("lora_alpha",),
    "adapter.targets": ("target_modules", "lora_target_modules"),
    "adapter.start": ("resume_from_checkpoint", "adapter_path"),
    "learner.learning_rate": ("lr",),
    "learner.samples": ("num_generations",),
    "learner.prompts": ("per_device_train_batch_size", "batch_size", "gradient_accumulation_steps"),
    "learner.steps": ("local_steps", "local_epochs"),
    "learner.kl": ("beta", "kl_coef"),
    "learner.clip_low": ("epsilon",),
    "learner.clip_high": ("epsilon_high",),
    "learner.inner_epochs": ("num_iterations",),
    "learner.normalization": ("loss_type",),
    "learner.schedule": ("lr_scheduler_type",),
    "learner.warmup": ("warmup_steps", "warmup_ratio"),
    "learner.kl_correction": ("use_bias_correction_kl",),
    "learner.truncation_penalty": ("missing_eos_penalty",),
    "learner.beta1": ("adam_beta1",),
    "learner.beta2": ("adam_beta2",),
    "learner.max_new_tokens": ("max_completion_length", "max_tokens"),
    "model.name": ("model_name", "model_name_or_path", "base_model_name_or_path"),
    "model.revision": ("model_revision",),
    "model.quantization": ("load_in_4bit", "bnb_4bit_quant_type"),
    "model.dtype": ("torch_dtype", "bf16", "fp16"),
    "model.device": ("device_map", "use_cpu"),
    "rounds": ("max_steps", "num_rounds", "num_server_rounds"),
    "agents": ("num_clients", "num_supernodes", "num_partitions"),
    "tasks.validate_every": ("eval_steps",),
    "tasks.patience": ("early_stopping_patience",),
    "tasks.system": ("system_prompt",),
    "tracking.uri": ("report_to",),
    "name": ("run_name",),
    "--epochs": ("num_train_epochs", "epochs"),
    "--run-dir": ("output_dir",),
    "--reward": ("reward_funcs",),
}
SYNONYMS = {name: key for key, names in _NAMES.items() for name in names}
"""Another library's name -> the recipe key, or the option of `symphony train`."""
