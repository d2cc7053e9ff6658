"""GRPO by TRL's GRPOTrainer on the same adapter, tasks and rewards, behind the interface of `grpo.GRPO`.

von Werra et al., TRL: Transformers Reinforcement Learning, https://github.com/huggingface/trl. It offers
TRL's features for larger models. For many short rounds on a small model `grpo.py` is about twice as fast.

Each `improve` sizes the micro-batch (`trl_memory.py`) and hands the round's tasks to the trainer. The policy
is shielded from TRL's side effects:

- It patches the model's forward and sets pad tokens: it gets a copy of the module tree around the same tensors.
- It would keep the adapter of the moment it is built as the KL term's reference: the KL term is enabled
  afterwards, and then takes the base model (the adapter switched off), as `grpo.py` does.
- It casts the adapter of a 4-bit model to bfloat16: the float32 tensors are put back.
- It trains with the base model's dropout on: the base model stays in evaluation mode, as in sampling.
- It seeds Python's, numpy's and torch's global generators: their states are put back.

Completions come from our own sampler (TRL's ``rollout_func``), so that they end as everywhere else.
"""

from __future__ import annotations

import random
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

import numpy as np
import torch
from datasets import Dataset
from transformers import PrinterCallback
from trl import GRPOConfig, GRPOTrainer

from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.modules.module_forward import ModuleForward
from symphony_fl.learning.model.modules.peft_adapters import share_weights
from symphony_fl.learning.prompts.context import prompt_tokens, readable_tasks, repeated
from symphony_fl.learning.prompts.markers import decode_texts
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.stop_strings import is_stopped
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.adamw import load_optimizer_arrays, optimizer_arrays
from symphony_fl.learning.rl.grpo_loss import SAME, group_advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.rl.trl_memory import MicroBatch, checkpoint_layers, plan_micro_batch
from symphony_fl.learning.skills import Task
from symphony_fl.learning.skipped import PromptTooLong, StepNotFinite
from symphony_fl.learning.step_hook import run_step_hook
from symphony_fl.learning.tasks.task_sampler import Sampler

LOSS_TYPES = {"dr_grpo": "dr_grpo", "token": "dapo", "sequence": "grpo"}
"""Our names of the loss's normalization -> TRL's."""
CISPO_CAP = 5.0  # TRL's default; under CISPO, epsilon_high bounds the ratio itself, not its distance from 1

# Renamed in transformers 5.23.
CHECKPOINTING_ARGUMENT = (
    "activation_checkpointing"
    if hasattr(GRPOConfig, "activation_checkpointing")
    else "gradient_checkpointing"
)

_DEFAULTS: dict[str, Any] = {
    "use_bias_correction_kl": False,  # k3 as in the GRPO paper and in `grpo_loss`
    "lr_scheduler_type": "constant",
    "shuffle_dataset": False,
    "max_steps": 1,  # until `_Trainer.run` says how many
    "bf16": False,  # TRL's default is True, on a CPU as well
    CHECKPOINTING_ARGUMENT: False,  # see `checkpoint_layers`
    "pad_to_multiple_of": None,  # on some GPUs, the default pads beyond the planned length
    "dataloader_pin_memory": False,
    "logging_steps": 1,
    "save_strategy": "no",
    "report_to": "none",
    "disable_tqdm": True,
}

_STREAM = 0x54  # separates this learner's random stream from others drawn from the same seed


class TRLGRPO:
    """A learner like `grpo.GRPO` that trains the adapter of ``policy`` in place with TRL.

    The old policy of the ratio is the one that sampled; TRL leaves the ratio out (it is 1) unless
    ``inner_epochs`` is above 1.

    ``config`` holds extra `GRPOConfig` arguments. The memory budget can lower ``per_device_train_batch_size`` and
    enable ``gradient_checkpointing``.
    """

    def __init__(
        self,
        policy: Policy,
        sampler: Sampler,
        settings: GRPOSettings,
        seed: int,
        config: Mapping[str, Any] | None = None,
    ) -> None:
        if not settings.prompts:
            raise ValueError("prompts 0: must be at least 1, because TRL learns only from samples")
        self.policy = policy
        self.sampler = sampler
        self.settings = settings
        self.seed = seed
        self.optimizer = torch.optim.AdamW(  # TRL takes no other
            policy.parameters(),
            lr=settings.learning_rate,
            betas=settings.betas,
            weight_decay=settings.weight_decay,
            fused=True,
        )
        self.optimizer.register_step_pre_hook(self._drop_nonfinite_gradients)
        self._tasks: list[Task] = []
        self._first_step = 0
        self._seeds: Iterator[int] = iter(())
        self._texts: list[str] = []  # of the newest completions, up to their stop strings
        self._meter = Meter()
        self._folder = tempfile.TemporaryDirectory(prefix="symphony-trl-")  # required by TRL, but unused
        self._config = dict(config or {})
        self._mask_truncated = self._config.pop("mask_truncated_completions", False)
        self._limit = MicroBatch(
            self._config.pop("per_device_train_batch_size", settings.prompts * settings.samples),
            self._config.pop("gradient_checkpointing", False),
        )
        self.micro_batch = MicroBatch(settings.prompts * settings.samples)  # planned anew for each round
        self._trainers: dict[MicroBatch, _Trainer] = {}

    @property
    def trainer(self) -> _Trainer:
        """The trainer for the current micro-batch size, which TRL fixes at construction."""
        if self.micro_batch not in self._trainers:
            self._trainers = {self.micro_batch: self._build()}
        return self._trainers[self.micro_batch]

    def improve(self, round: int, steps: int) -> LearnReport:
        """Train the adapter for one round of ``steps`` GRPO steps (eq. 7) with TRL, and return the round's metrics.

        The result is deterministic in (adapter, optimizer state, seed, round, steps). In the report, ``mismatch`` is 0
        (TRL does not measure it) and the seconds of ``optimizer`` hold all that the trainer does besides generating,
        scoring, forward and backward.
        """
        self._meter = Meter()
        with self._meter.skipping():
            self._improve(round, steps)
        return self._meter.report(steps)

    def _improve(self, round: int, steps: int) -> None:
        """Sample the tasks of `steps` steps of a round, train the adapter on them with TRL, and record the metrics."""
        if steps > 0:
            self._first_step = (round - 1) * steps
            batches = [self._sample_fitting_tasks(round, step) for step in range(steps)]
            self._tasks = [task for batch in batches for task in batch]
            self.micro_batch = self._plan_micro_batch()
            columns = {"prompt": [task.prompt for task in self._tasks], "task": list(range(len(self._tasks)))}
            seeds = np.random.SeedSequence([self.seed, _STREAM, round]).generate_state(1 + steps)
            self._seeds = iter(seeds[1:].tolist())
            start = time.perf_counter()
            with _seeded_global_rngs(int(seeds[0])):
                self.trainer.run(Dataset.from_dict(columns), steps * self.settings.inner_epochs, self._meter)
            self._record(time.perf_counter() - start)

    def _plan_micro_batch(self) -> MicroBatch:
        """Size the micro-batch for the round's longest prompt."""
        base = self.policy.base
        settings = self.settings
        prompts = [settings.form.prompt(base, task) for task in self._tasks]
        ids = prompt_tokens(base.tokenizer, [(prompt.text, prompt.whole) for prompt in prompts])
        return plan_micro_batch(
            ModuleForward(self.policy.model).shape,
            settings.prompts * settings.samples,
            max(map(len, ids)),
            settings.max_new_tokens,
            self._limit,
        )

    def _sample_fitting_tasks(self, round: int, step: int) -> list[Task]:
        """Sample a step's tasks, replacing those that exceed the model's context with repeats of the others.

        Raises `PromptTooLong` if none fits.
        """
        settings = self.settings
        tasks = self.sampler.sample(settings.prompts, round, step)
        fitting = readable_tasks(tasks, self.policy.base, settings.form, settings.max_new_tokens)
        self._meter.skips[PromptTooLong.name] += len(tasks) - len(fitting)
        if not fitting:
            raise PromptTooLong(
                "no task in this step fits the model's context; shorten the prompts or lower learner.max_new_tokens"
            )
        return repeated(fitting, len(tasks))

    def _drop_nonfinite_gradients(self, *_: object) -> None:
        """Drop non-finite gradients before the optimizer's step, which then does nothing."""
        gradients = [parameter.grad for parameter in self.policy.parameters() if parameter.grad is not None]
        if not all(bool(gradient.isfinite().all()) for gradient in gradients):
            self._meter.skips[StepNotFinite.name] += 1
            for parameter in self.policy.parameters():
                parameter.grad = None

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state in layout order, the same arrays as `grpo.GRPO.state`."""
        return optimizer_arrays(self.optimizer, self.policy.parameters())

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state` or `grpo.GRPO.state`. Raises ValueError if it does not fit."""
        load_optimizer_arrays(self.optimizer, self.policy.parameters(), state)

    def _build(self) -> _Trainer:
        """Create a trainer for the current micro-batch size, with this learner's optimizer, sampling and rewards."""
        settings = self.settings
        parameters = self.policy.parameters()
        batch = settings.prompts * settings.samples
        rows = self.micro_batch.rows
        arguments = {
            "output_dir": self._folder.name,
            "per_device_train_batch_size": rows,
            "gradient_accumulation_steps": batch // rows,
            "num_generations": settings.samples,
            "max_completion_length": settings.max_new_tokens,
            "temperature": settings.temperature,
            "loss_type": LOSS_TYPES[settings.normalization],
            "scale_rewards": settings.scale_rewards,
            "epsilon": settings.clip_low,
            "epsilon_high": settings.clip_high,
            "num_iterations": settings.inner_epochs,
            "max_grad_norm": settings.max_grad_norm,
            "learning_rate": settings.learning_rate,
            "seed": self.seed,
            "use_cpu": parameters[0].device.type == "cpu",
        }
        if self._config.get("loss_type") == "cispo" and settings.clip_high == GRPOSettings.clip_high:
            arguments["epsilon_high"] = CISPO_CAP
        with _seeded_global_rngs(self.seed), _preserve_tensors(parameters):
            trainer = _Trainer(
                model=share_weights(self.policy.model),
                reward_funcs=[self._reward],
                args=_pin_device(GRPOConfig(**_DEFAULTS | arguments | self._config), parameters[0].device),
                train_dataset=Dataset.from_dict({"prompt": [""], "task": [0]}),
                processing_class=self.policy.base.transformers_tokenizer(),
                optimizers=(self.optimizer, None),
            )
        trainer.remove_callback(PrinterCallback)
        trainer.adapter = parameters
        trainer.beta = settings.kl
        trainer.rollout_func = self._complete
        if self.micro_batch.checkpointed:
            checkpoint_layers(trainer.model)
        return trainer

    def _complete(self, prompts: list[str], trainer: GRPOTrainer) -> dict[str, list[list[int]] | None]:
        """Sample completions of a step's prompts, each repeated ``samples`` times, and return the token ids.

        TRL computes the sampling policy's log-probabilities itself.
        """
        base = self.policy.base
        rendered = {task.prompt: self.settings.form.prompt(base, task) for task in self._tasks}
        rollout = generate(
            self.policy.forward(train=False),
            base.tokenizer,
            [rendered[prompt] for prompt in prompts],
            max_new_tokens=self.settings.max_new_tokens,
            temperature=self.settings.temperature,
            seed=next(self._seeds),
            end_ids=base.end_ids,
        )
        self._texts = rollout.texts
        completions = rollout.list_completion_ids()
        output = {
            "prompt_ids": _strip_padding(rollout.prompt_ids, rollout.prompt_mask),
            "completion_ids": completions,
            "logprobs": None,
        }
        if self._mask_truncated:  # TRL's own check would also mask completions that end at a stop string
            output["env_mask"] = [
                [int(self._has_ended(rendered[prompt], ids))] * len(ids)
                for prompt, ids in zip(prompts, completions, strict=True)
            ]
        return output

    def _has_ended(self, prompt: Prompt, ids: list[int]) -> bool:
        """Return whether a completion ended with an end token or a stop string, instead of being truncated."""
        base = self.policy.base
        text = decode_texts(base.tokenizer, [ids])[0]
        return ids[-1] in (base.tokenizer.eos_token_id, *base.end_ids) or is_stopped(text, prompt.stop)

    def _reward(
        self,
        prompts: list[str],
        completions: list[str],
        completion_ids: list[list[int]],
        task: list[int],
        **_: object,
    ) -> list[float]:
        """Score the texts of the latest `_complete` call, record their metrics, and return B = N G rewards.

        `task` holds each row's index into the round's tasks. A non-finite reward makes all rewards 0 and counts as a
        skipped step. TRL's other arguments are ignored.
        """
        tasks = [self._tasks[index] for index in task[:: self.settings.samples]]
        step = self._first_step + task[0] // self.settings.prompts
        try:
            rewards_NG, scores_NG = score_groups(tasks, self._texts, completion_ids, step)
        except StepNotFinite:  # equal rewards leave this step without advantages, and the round continues
            self._meter.skips[StepNotFinite.name] += 1
            return [0.0] * len(task)
        skills = [one.skill for one in tasks]
        advantages_NG = group_advantages(rewards_NG, self.settings.scale_rewards)
        self._meter.attempted(tasks, self._texts, scores_NG, digest(self.policy.get()))
        self._meter.sampled(skills, rewards_NG, advantages_NG, sum(len(ids) for ids in completion_ids))
        end_ids = (self.policy.base.tokenizer.eos_token_id, *self.policy.base.end_ids)
        self._meter.measure_lengths(tasks, completion_ids, self.settings.max_new_tokens, end_ids)
        return rewards_NG.flatten().tolist()

    def _record(self, seconds: float) -> None:
        """Copy TRL's logged metrics into the meter, and book the untimed part of `seconds` as optimizer time."""
        logged = [entry for entry in self.trainer.state.log_history if "loss" in entry]
        for entry in logged:
            self._meter.add("grad_norm", float(entry["grad_norm"]))
        for entry in logged[:: self.settings.inner_epochs]:
            self._meter.add("loss", float(entry["loss"]))
            self._meter.add("kl", float(entry.get("kl", 0.0)))
        timed_seconds = sum(self._meter.seconds.values())
        self._meter.seconds["optimizer"] += seconds - timed_seconds


def _pin_device(config: GRPOConfig, device: torch.device) -> GRPOConfig:
    """Restrict a trainer to the policy's device. Transformers would take the first GPU, and split batches over all."""
    config._setup_devices = config.distributed_state.device = device  # noqa: SLF001
    config._n_gpu = int(device.type != "cpu")  # noqa: SLF001
    if device.type == "cuda":
        torch.cuda.set_device(device)
    return config


class _Trainer(GRPOTrainer):
    """A GRPOTrainer for consecutive short runs that times its phases."""

    adapter: Sequence[torch.nn.Parameter] = ()
    meter = Meter()

    def run(self, tasks: Dataset, optimizer_steps: int, meter: Meter) -> None:
        """Train on these tasks in order. The optimizer's state carries over between runs."""
        self.meter = meter
        self.train_dataset = tasks
        self._buffered_inputs = None
        self._step = 0
        self.args.max_steps = optimizer_steps
        self.train()

    def training_step(
        self, model: torch.nn.Module, inputs: object, num_items_in_batch: object = None
    ) -> torch.Tensor:
        """Run the step hook and TRL's step, and record its time, less generation and scoring, as backward time."""
        run_step_hook()
        before = self.meter.seconds["generate"] + self.meter.seconds["score"]
        start = time.perf_counter()
        loss: torch.Tensor = super().training_step(model, inputs, num_items_in_batch)
        within = self.meter.seconds["generate"] + self.meter.seconds["score"] - before
        self.meter.seconds["backward"] += time.perf_counter() - start - within
        return loss

    def _generate(self, prompts: list[str]) -> object:
        """Generate completions as TRL does, and record the time in `meter`."""
        with self.meter.clock("generate"):
            return super()._generate(prompts)

    def _generate_and_score_completions(self, inputs: list[dict[str, object]]) -> dict[str, object]:
        """Run TRL's method, time its scoring, and zero the advantages that are only rounding errors."""
        before = self.meter.seconds["generate"]
        start = time.perf_counter()
        batch: dict[str, object] = super()._generate_and_score_completions(inputs)
        advantages: torch.Tensor = batch["advantages"]  # type: ignore[assignment]
        batch["advantages"] = advantages.masked_fill(advantages.abs() < SAME, 0.0)  # a mean's rounding
        generating = self.meter.seconds["generate"] - before
        self.meter.seconds["score"] += time.perf_counter() - start - generating
        return batch

    def _get_per_token_logps_and_entropies(self, *args: Any, **kwargs: Any) -> Any:
        """Put all submodules except the adapter's dropout into evaluation mode, then call TRL's method."""
        # TRL's `disable_dropout` misses functional dropout. The root keeps its mode, because TRL reads it.
        for name, module in self.model.named_modules():
            if name and ".lora_dropout" not in name:
                module.training = False
        return super()._get_per_token_logps_and_entropies(*args, **kwargs)

    def _compute_loss(self, model: torch.nn.Module, inputs: object) -> torch.Tensor:
        """Freeze every parameter outside `adapter`, then return TRL's loss."""
        # Refreeze the frozen factors, which peft marks as trainable when it re-enables the adapter.
        trained = {id(parameter) for parameter in self.adapter}
        for parameter in self.model.parameters():
            parameter.requires_grad_(id(parameter) in trained)
        loss: torch.Tensor = super()._compute_loss(model, inputs)
        return loss


@contextmanager
def _seeded_global_rngs(seed: int) -> Iterator[None]:
    """Seed the global generators within the block, and restore their states afterwards."""
    python = random.getstate()
    numpy = np.random.get_state()
    with torch.random.fork_rng():
        torch.manual_seed(seed)
        np.random.seed(seed % 2**32)
        random.seed(seed)
        try:
            yield
        finally:
            random.setstate(python)
            np.random.set_state(numpy)


@contextmanager
def _preserve_tensors(parameters: Sequence[torch.nn.Parameter]) -> Iterator[None]:
    """Restore the parameters' original tensors after the block."""
    tensors = [parameter.data for parameter in parameters]
    try:
        yield
    finally:
        for parameter, tensor in zip(parameters, tensors, strict=True):
            parameter.data = tensor


def _strip_padding(ids: torch.Tensor, mask: torch.Tensor) -> list[list[int]]:
    """Return the rows of [B, n] without their masked positions."""
    return [row[row_mask].tolist() for row, row_mask in zip(ids, mask.bool(), strict=True)]
