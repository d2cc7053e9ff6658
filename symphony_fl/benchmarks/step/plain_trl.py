"""The benchmark step through TRL's `GRPOTrainer`, with transformers' sampler and peft's LoRA.

The subclass and the callback only read clocks and shorten the warm-up step.
"""

from __future__ import annotations

import tempfile
import time
from dataclasses import fields
from typing import Any

import numpy as np
from datasets import Dataset
from peft import LoraConfig
from transformers import PrinterCallback, TrainerCallback
from trl import GRPOConfig, GRPOTrainer

from symphony_fl.benchmarks.step.workloads import (
    ALPHA,
    LEARNING_RATE,
    RANK,
    WARMUP_PROMPT,
    WARMUP_TOKENS,
    StepCost,
    Workload,
)
from symphony_fl.config.explain import did_you_mean
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.model.base_model import _source, load_modules, load_tokenizer
from symphony_fl.learning.model.hardware import is_cpu
from symphony_fl.learning.model.model_check import check_model
from symphony_fl.learning.rl.trl_grpo import CHECKPOINTING_ARGUMENT


def measure_step(workload: Workload) -> StepCost:
    """Train two steps with TRL's `GRPOTrainer`, and return the cost of the second; the first is a short warm-up."""
    check_model(workload.model, "none", "")
    source = _source(workload.model)
    tokenizer = load_tokenizer(source)
    tokenizer.split_special_tokens = tokenizer.add_bos_token = False  # prompts contain their special tokens
    prompts = workload.build_prompts(tokenizer)
    rng = np.random.default_rng(workload.seed)

    def draw_rewards(completions: list[str], **_: object) -> list[float]:
        """Return a uniform random reward in [0, 1) for each completion."""
        return [rng.random() for _ in completions]

    timer = _StepTimer()
    with tempfile.TemporaryDirectory(prefix="symphony-trl-") as folder:
        config = _build_config(workload, folder)
        model = load_modules(source, **{"dtype": workload.dtype, **(config.model_init_kwargs or {})})
        config.model_init_kwargs = None
        trainer = _TimedTrainer(
            model=model,
            reward_funcs=draw_rewards,
            args=config,
            train_dataset=Dataset.from_dict({"prompt": [WARMUP_PROMPT] * len(prompts) + prompts}),
            processing_class=tokenizer,
            peft_config=LoraConfig(
                r=RANK, lora_alpha=ALPHA, target_modules="all-linear", task_type="CAUSAL_LM"
            ),
            callbacks=[timer],
        )
        trainer.workload = workload
        trainer.remove_callback(PrinterCallback)
        trainer.train()
    return StepCost(
        cpu_seconds=timer.cpu_seconds,
        sampling_cpu_seconds=trainer.sampling_cpu_seconds,
        wall_seconds=timer.wall_seconds,
        prompt_tokens=trainer.prompt_tokens,
        completion_tokens=trainer.completion_tokens,
        adapter_parameters=trainer.get_num_trainable_parameters(),
        grad_norm=[entry["grad_norm"] for entry in trainer.state.log_history if "grad_norm" in entry][-1],
    )


def _build_config(workload: Workload, folder: str) -> GRPOConfig:
    """Return a two-step `GRPOConfig` that matches the built-in learner, overridden by `workload.trl_settings`.

    Raises RecipeError for an unknown setting, or a micro-batch size that does not divide the batch.
    """
    field_names = [field.name for field in fields(GRPOConfig)]
    for name in workload.trl_settings:
        if name not in field_names:
            raise RecipeError(f"--trl-setting {name}: unknown{did_you_mean(name, field_names)}")
    batch = workload.prompts * workload.samples
    rows = workload.trl_settings.get("per_device_train_batch_size", batch)
    if type(rows) is not int or rows < 1 or batch % rows:
        raise RecipeError(f"--trl-setting per_device_train_batch_size={rows}: must divide {batch} samples")
    settings = {
        "output_dir": folder,
        "max_steps": 2,
        "per_device_train_batch_size": rows,
        "gradient_accumulation_steps": batch // rows,
        "num_generations": workload.samples,
        "max_completion_length": workload.completion_tokens,
        "learning_rate": LEARNING_RATE,
        "lr_scheduler_type": "constant",
        "loss_type": "dr_grpo",
        "scale_rewards": "none",
        "shuffle_dataset": False,
        "seed": workload.seed,
        "use_cpu": is_cpu(workload.device),
        "bf16": False,
        CHECKPOINTING_ARGUMENT: False,
        "disable_dropout": True,
        "dataloader_pin_memory": False,
        "logging_steps": 1,
        "save_strategy": "no",
        "report_to": "none",
        "disable_tqdm": True,
    }
    return GRPOConfig(**settings | workload.trl_settings)


class _StepTimer(TrainerCallback):
    """Records the duration of the latest optimizer step, including its sampling."""

    def on_step_begin(self, *_: object, **__: object) -> None:
        self._wall = time.perf_counter()
        self._cpu = time.process_time()

    def on_step_end(self, *_: object, **__: object) -> None:
        self.wall_seconds = time.perf_counter() - self._wall
        self.cpu_seconds = time.process_time() - self._cpu


class _TimedTrainer(GRPOTrainer):
    """Records the CPU time and token counts of the latest sampling call."""

    workload: Workload

    def _generate(self, *args: Any, **kwargs: Any) -> Any:
        """Sample to the workload's length limit, or a few tokens in the warm-up; record CPU time and token counts."""
        tokens = self.workload.completion_tokens if self.state.global_step else WARMUP_TOKENS
        lengths = {"max_new_tokens": tokens, "min_new_tokens": tokens if self.workload.fixed_length else None}
        self.generation_config.update(**lengths)
        self.generation_kwargs.update(lengths)
        start = time.process_time()
        output = super()._generate(*args, **kwargs)
        self.sampling_cpu_seconds = time.process_time() - start
        self.prompt_tokens = sum(map(len, output[0]))
        self.completion_tokens = sum(map(len, output[1]))
        return output
