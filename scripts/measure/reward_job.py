"""Compare four gossiping agents with one central GRPOTrainer on a job that has only a reward.

    python -m scripts.measure.reward_job FOLDER openings.jsonl --method trl --rate 1e-3 [--test openings_test.jsonl]

Both train rank-8 adapters on one thread, with the same rows, samples and optimizer steps; TRL's batch is that of all
four agents. CPU time covers the whole training process, imports included. One sampler then evaluates both greedily:
on --test, or for tuning on held-out training rows. The table covers all results in FOLDER.
"""

import argparse
import json
import multiprocessing
import resource
from pathlib import Path
from statistics import fmean
from typing import Any

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.training.plan import TrainRequest, plan_training

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
JUDGE = "model:distilbert/distilbert-base-uncased-finetuned-sst-2-english:positive"
COMMON = """limits.threads=1 limits.at_once=1 tracking.plots=false tracking.agents=false tasks.validation=0
learner.kl=0 learner.truncation_penalty=0 learner.scale_rewards=none learner.temperature=1"""
TUNING_ROWS = 100


def build_recipe(options: argparse.Namespace, *overrides: str, test: str = "") -> sf.Recipe:
    settings = [f"rounds={options.rounds}", f"seed={options.seed}", f"learner.learning_rate={options.rate}"]
    rows = {"rewards": [JUDGE], "test": test}
    request = TrainRequest(
        [options.train], MODEL, rows=rows, overrides=[*COMMON.split(), *settings, *options.set, *overrides]
    )
    return plan_training(request, lambda line: None)


def train_gossip(recipe: sf.Recipe, folder: Path) -> None:
    sf.run(recipe, folder=folder / "run", in_process=True).adapter_folder(0).rename(folder / "adapter")


def train_trl(recipe: sf.Recipe, folder: Path) -> None:
    import torch
    from datasets import Dataset
    from peft import LoraConfig
    from trl import GRPOConfig, GRPOTrainer

    from symphony_fl.learning.rl.trl_grpo import CHECKPOINTING_ARGUMENT
    from symphony_fl.learning.skills.reward_models import RewardModel

    torch.set_num_threads(1)
    learner, judge = recipe.learner, RewardModel(*JUDGE.split(":")[1:])
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(recipe.agents)]
    prompts = [skill.chat(skill.get_task(int(row))) for skill in skills for row in skill.own_rows]

    def positive(prompts: list[Any], completions: list[Any], **_: object) -> list[float]:
        return judge(prompts, completions)

    config = GRPOConfig(
        output_dir=str(folder),
        max_steps=recipe.rounds * learner.steps,
        per_device_train_batch_size=learner.samples,
        gradient_accumulation_steps=recipe.agents * learner.prompts,
        num_generations=learner.samples,
        max_completion_length=learner.max_new_tokens,
        learning_rate=learner.learning_rate,
        lr_scheduler_type="constant",
        seed=recipe.seed,
        use_cpu=True,
        bf16=False,
        model_init_kwargs={"dtype": "float32"},
        disable_dropout=True,
        dataloader_pin_memory=False,
        logging_steps=1,
        save_strategy="no",
        report_to="none",
        **{CHECKPOINTING_ARGUMENT: False},
    )
    adapter = LoraConfig(
        r=recipe.adapter.rank,
        lora_alpha=int(recipe.adapter.alpha),
        target_modules="all-linear",
        task_type="CAUSAL_LM",
    )
    data = Dataset.from_dict({"prompt": prompts})
    trainer = GRPOTrainer(MODEL, positive, config, train_dataset=data, peft_config=adapter)
    trainer.train()
    trainer.model.save_pretrained(folder / "adapter")


def measure_training(method: str, recipe: sf.Recipe, folder: Path) -> float:
    """Train in a fresh process, and return the CPU seconds of it and its children."""
    train = train_trl if method == "trl" else train_gossip
    process = multiprocessing.get_context("spawn").Process(target=train, args=(recipe, folder))
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    process.start()
    process.join()
    if process.exitcode:
        raise SystemExit(f"{method} failed with status {process.exitcode}")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def evaluate_adapter(recipe: sf.Recipe, folder: Path | None) -> dict[str, Any]:
    from clients.agents.greedy_answers import answer_tasks
    from symphony_fl.build.learners import recipe_policy
    from symphony_fl.learning.saved_adapter import load_adapter

    policy = recipe_policy(recipe)
    initial = policy.initial(recipe.seed)
    policy.set(initial if folder is None else load_adapter(folder, policy.layout))
    answers = answer_tasks(policy, recipe, held_out_tasks(recipe), recipe.learner.max_new_tokens)
    rows = [(task.prompt, answer.text, answer.reward) for task, answer in answers.list_rows()]
    return {"reward": fmean(answers.scores), **answers.describe_completions(), "completions": rows}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("train")
    parser.add_argument("--test", default="")
    parser.add_argument("--method", choices=["base", "gossip", "trl"], required=True)
    parser.add_argument("--rate", type=float, default=5e-4)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--set", nargs="*", default=[], metavar="KEY=VALUE", help="recipe overrides")
    options = parser.parse_args()
    parts = [options.method, options.rate, f"rounds={options.rounds}", f"seed={options.seed}", *options.set]
    folder = options.folder.resolve() / ",".join(map(str, [*parts, "test" if options.test else "tuning"]))
    if not (folder / "measurement.json").exists():
        folder.mkdir(parents=True, exist_ok=True)
        is_trained = options.method != "base"
        # The run's own evaluations shrink to one row, so that its time is that of training.
        seconds = is_trained and measure_training(
            options.method, build_recipe(options, "tasks.held_out=1"), folder
        )
        recipe = build_recipe(options, f"tasks.held_out={TUNING_ROWS}", test=options.test)
        result = evaluate_adapter(recipe, folder / "adapter" if is_trained else None)
        (folder / "measurement.json").write_text(
            json.dumps({"cpu_seconds": float(seconds), **result}, indent=1)
        )
    for file in sorted(options.folder.glob("*/measurement.json")):
        line = "{reward:.3f} reward, {distinct:.0%} distinct, {length:.0f} tokens, {cpu_seconds:.0f} CPU-s"
        print(f"{file.parent.name}: {line.format(**json.loads(file.read_text()))}")


if __name__ == "__main__":
    main()
