"""The benchmark step through `GRPO`, the learner that agents run."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, cast

import numpy as np
import torch

from symphony_fl.benchmarks.step.workloads import (
    ALPHA,
    LEARNING_RATE,
    RANK,
    WARMUP_PROMPT,
    WARMUP_TOKENS,
    StepCost,
    Workload,
)
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base, load_base
from symphony_fl.learning.model.memory_budget import set_memory_budget
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.text_model import TextModel
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.prompts.task_form import TaskForm
from symphony_fl.learning.rl.grpo import GRPO
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.skills import SKILLS, Task


def measure_step(workload: Workload, *, plain: bool = True) -> StepCost:
    """Time one step after a warm-up step. `plain=False` computes through transformers' modules.

    Sets the memory budget and registers a skill, so it needs a process of its own.
    """
    set_memory_budget(workload.memory)
    base = load_base(workload.model, dtype=workload.dtype, device=workload.device)
    prompts = workload.build_prompts(base.transformers_tokenizer())
    lengths = [len(ids) for ids in prompt_tokens(base.tokenizer, [(text, True) for text in prompts])]
    if workload.fixed_length:
        base = replace(base, tokenizer=cast(Tokenizer, _WithoutEos(base.tokenizer)), end_ids=())
    policy = Policy(base, rank=RANK, alpha=ALPHA, plain=plain)
    policy.set(policy.initial(workload.seed))
    _build_learner(policy, workload, [WARMUP_PROMPT], WARMUP_TOKENS).improve(1, 1)

    learner = _build_learner(policy, workload, prompts, workload.completion_tokens)
    wall = time.perf_counter()
    cpu = time.process_time()
    report = learner.improve(2, 1)
    torch.get_device_module(base.device).synchronize()
    wall = time.perf_counter() - wall
    cpu = time.process_time() - cpu
    if skipped := [name for name in report.figures if name.startswith("skipped/")]:
        raise ModelError(
            f"--model {workload.model}: the step is incomplete ({', '.join(skipped)}); "
            "choose another model or fewer --completion-tokens"
        )
    return StepCost(
        cpu_seconds=cpu,
        sampling_cpu_seconds=report.cpu_seconds["generate"],
        wall_seconds=wall,
        prompt_tokens=sum(lengths) * workload.samples,
        completion_tokens=report.tokens,
        adapter_parameters=policy.layout.size,
        grad_norm=report.grad_norm,
    )


def _build_learner(policy: Policy, workload: Workload, prompts: Sequence[str], tokens: int) -> GRPO:
    """Return a GRPO learner on these prompts with random rewards and a limit of `tokens`; register their skill."""
    tasks = _RandomRewardTasks(prompts, tokens, workload.seed)
    SKILLS[tasks.name] = tasks
    settings = GRPOSettings(len(prompts), workload.samples, LEARNING_RATE, tokens, form=_RenderedForm())
    return GRPO(policy, tasks, settings, workload.seed)


class _RandomRewardTasks:
    """A skill and its sampler: fixed prompts with random rewards."""

    name = "step_benchmark"
    difficulties = range(1, 2)
    stop = ()

    def __init__(self, prompts: Sequence[str], max_new_tokens: int, seed: int) -> None:
        self.max_new_tokens = max_new_tokens
        self._tasks = [Task(self.name, prompt, "") for prompt in prompts]
        self._rng = np.random.default_rng(seed)

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Return the first `n` tasks, the same in every round and step."""
        return self._tasks[:n]

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        """Return one of the fixed tasks at random, ignoring `difficulty`."""
        return self._tasks[rng.integers(len(self._tasks))]

    def verify(self, task: Task, completion: str) -> float:
        """Return a uniform random reward in [0, 1), whatever the completion."""
        return self._rng.random()


class _RenderedForm(TaskForm):
    """Prompts to which the chat template has been applied already."""

    def prompt(self, base: Base | TextModel, task: Task, history: Sequence[tuple[str, str]] = ()) -> Prompt:
        """Return the task's prompt unchanged, ignoring `base` and `history`."""
        return Prompt(task.prompt, whole=True)


class _WithoutEos:
    """A tokenizer whose end of sequence matches no token, so that sampling runs to the length limit."""

    eos_token_id = -1

    def __init__(self, tokenizer: Tokenizer) -> None:
        self._tokenizer = tokenizer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._tokenizer, name)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._tokenizer(*args, **kwargs)
