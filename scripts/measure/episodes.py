"""The CPU time of an episode with twelve tools, here and in TRL's `GRPOTrainer`.

    OMP_NUM_THREADS=1 python -m scripts.measure.episodes symphony
    OMP_NUM_THREADS=1 python -m scripts.measure.episodes trl

Both take one step in float32, with the same requests, limits and adapter shape. Rewards alternate, so that no episode
can be left out of the backward pass. Loading the model is not timed.
"""

from __future__ import annotations

import argparse
import inspect
import json
import resource
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from scripts.measure import episode_tools

MODEL = "ibm-granite/granite-4.0-350m"
MEMORY_BYTES = 6_000_000_000
MAX_TOKENS = 256
TEMPERATURE = 0.8
RANK = 8
REQUESTS = [
    text.format(number)
    for number in range(10, 40)
    for text in ("Dim the hall to {} percent.", "Give the tea timer {} more minutes.")
]


def alternate(completions: list[Any], **columns: Any) -> list[float]:
    """Reward every second episode, and print the first."""
    print(completions[0])
    return [float(index % 2) for index in range(len(completions))]


def prepare_symphony(folder: Path, prompts: int, samples: int) -> Callable[[], object]:
    """Return a step of this project's learner."""
    from symphony_fl.build.learners import grpo_settings, recipe_policy
    from symphony_fl.learning.model.memory_budget import set_memory_budget
    from symphony_fl.learning.report import Meter
    from symphony_fl.learning.rl.grpo import GRPO
    from symphony_fl.learning.skills import get_skill
    from symphony_fl.training.arguments import TrainRequest
    from symphony_fl.training.plan import plan_training

    data = folder / "home.csv"
    data.write_text("\n".join(["prompt", *REQUESTS]), encoding="utf-8")
    settings = {"samples": samples, "explore": 0, "max_new_tokens": MAX_TOKENS, "temperature": TEMPERATURE}
    overrides = [f"adapter.rank={RANK}", *(f"learner.{key}={value}" for key, value in settings.items())]
    rows = {"tools": [episode_tools.__file__], "rewards": [f"{__file__}:alternate"]}
    recipe = plan_training(
        TrainRequest([str(data)], MODEL, 1, rows=rows, overrides=overrides), lambda line: None
    )
    skill: Any = get_skill("home")
    tasks = skill.tasks[:prompts]
    learner = GRPO(recipe_policy(recipe), None, grpo_settings(recipe), 0)  # type: ignore[arg-type]
    set_memory_budget(MEMORY_BYTES)  # after the policy, whose loading sets one

    def step() -> None:
        meter = Meter()
        rollout = learner.sample_groups(tasks, 0, meter)
        scored, _ = learner.score_rollout(tasks, rollout, 0, meter)
        learner.gradient.update([scored], 0, meter)
        print(f"{rollout.prompt_ids.shape[1]} tokens in the prompt")

    return step


def prepare_trl(folder: Path, prompts: int, samples: int) -> Callable[[], object]:
    """Return a step of TRL. It trains one episode at a time, with its default of gradient checkpointing."""
    import torch
    from datasets import Dataset
    from peft import LoraConfig
    from transformers import AutoModelForCausalLM, AutoTokenizer
    from trl.chat_template_utils import qwen3_template
    from trl.trainer.grpo_config import GRPOConfig
    from trl.trainer.grpo_trainer import GRPOTrainer

    tokenizer = AutoTokenizer.from_pretrained(MODEL)
    # TRL has no parser for Granite, whose calls are Qwen's between other markers.
    parser = json.dumps(qwen3_template).replace("im_end", "end_of_text")
    tokenizer.response_template = json.loads(parser) | {"start_anchor": "assistant<|end_of_role|>"}
    config = GRPOConfig(
        str(folder),
        max_steps=1,
        num_generations=samples,
        per_device_train_batch_size=1,
        gradient_accumulation_steps=prompts * samples,
        max_completion_length=MAX_TOKENS,
        temperature=TEMPERATURE,
        use_cpu=True,
        bf16=False,
        report_to="none",
        save_strategy="no",
    )
    trainer = GRPOTrainer(
        AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32),
        alternate,  # type: ignore[arg-type]
        config,
        Dataset.from_list([{"prompt": [{"role": "user", "content": text}]} for text in REQUESTS[:prompts]]),
        processing_class=tokenizer,
        peft_config=LoraConfig(r=RANK, target_modules="all-linear"),
        tools=list(filter(inspect.isfunction, vars(episode_tools).values())),
    )
    return trainer.train


def main() -> None:
    arms = {"symphony": prepare_symphony, "trl": prepare_trl}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("arm", choices=arms)
    parser.add_argument("--prompts", type=int, default=2)
    parser.add_argument("--samples", type=int, default=4)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        step = arms[arguments.arm](Path(folder), arguments.prompts, arguments.samples)
        start = time.process_time()
        step()
        seconds = (time.process_time() - start) / (arguments.prompts * arguments.samples)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
    print(f"{arguments.arm}: {seconds:.1f} CPU-seconds per episode, peak memory {peak / 1e9:.1f} GB")


if __name__ == "__main__":
    main()
