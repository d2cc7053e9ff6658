"""Train TRL's SFTTrainer on the pooled rows of a scorecard job, and print its score and CPU time.

    python -m scripts.measure.sft DATA JOB FOLDER --steps N --rate R [--layers N]

It gets the job's tokens and the rank of its adapter. Our own code evaluates, so that only the training differs.
"""

import argparse
import time
from pathlib import Path
from statistics import fmean

from datasets import Dataset
from trl import SFTConfig, SFTTrainer

from clients.agents.greedy_answers import answer_tasks
from scripts.scorecard.runs import prepare_job
from symphony_fl.build.components import build_row_skill, held_out_tasks
from symphony_fl.build.learners import grpo_settings, recipe_policy
from symphony_fl.config.options import Recipe
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.supervised import encode_targets
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

BATCH = 16


def encode_rows(recipe: Recipe, policy: Policy) -> Dataset:
    skill = build_row_skill(recipe, recipe.tasks.rows[0], 0)
    tasks = [skill.get_task(index) for index in skill.own_rows]
    settings = grpo_settings(recipe)
    prompts = [settings.form.prompt(policy.base, task) for task in tasks]
    rows = encode_targets(policy.base, settings, tasks, prompts).tokens.list_rows()
    return Dataset.from_list(
        [
            {"input_ids": [*prompt, *answer], "completion_mask": [0] * len(prompt) + [1] * len(answer)}
            for prompt, answer in rows
        ]
    )


def train_adapter(recipe: Recipe, policy: Policy, steps: int, rate: float, folder: Path) -> None:
    config = SFTConfig(
        output_dir=str(folder),
        max_steps=steps,
        learning_rate=rate,
        per_device_train_batch_size=BATCH,
        completion_only_loss=True,
        seed=recipe.seed,
        use_cpu=True,
        bf16=False,  # this and checkpointing are slower on a CPU
        gradient_checkpointing=False,
        save_strategy="no",
        report_to="none",
    )
    trainer = SFTTrainer(
        policy.model,
        config,
        train_dataset=encode_rows(recipe, policy),
        processing_class=policy.base.transformers_tokenizer(),
    )
    trainer.train()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path)
    parser.add_argument("job", choices=["snips", "banking77", "slurp"])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--steps", type=int, required=True)
    parser.add_argument("--rate", type=float, required=True)
    parser.add_argument("--layers", type=int, default=0, help="Train only the last N layers.")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    job = prepare_job(options.job, options.data.resolve(), options.folder.resolve())
    overrides = [f"adapter.layers={options.layers}", f"seed={options.seed}", "tasks.validation=0"]
    request = TrainRequest(
        [str(job["data"])], job["model"], 1, rows={"test": str(job["test"])}, overrides=overrides
    )
    recipe = plan_training(request, lambda line: None)
    policy = recipe_policy(recipe)
    policy.set(policy.initial(recipe.seed))
    train_adapter(recipe, policy, options.steps, options.rate, options.folder)
    print(f"trained after {time.process_time() / 60:.1f} CPU minutes", flush=True)
    answers = answer_tasks(policy, recipe, held_out_tasks(recipe), recipe.learner.max_new_tokens)
    solved = fmean(score >= SOLVED for score in answers.scores)
    print(
        f"{solved:.3f} of {len(answers.scores)} rows are right, after {time.process_time() / 60:.1f} CPU minutes"
    )


if __name__ == "__main__":
    main()
