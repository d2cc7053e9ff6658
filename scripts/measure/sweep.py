"""Compare learner settings on one agent, to choose the defaults of `symphony train`.

    python -m scripts.measure.sweep FOLDER DATA --set "rounds=8 seed=1" "learner.kl=0" "learner.kl=0.1"

Each arm trains from the same start on the same rows, and its last adapter answers held-out rows of DATA greedily. The
arm `base` is untrained. FOLDER keeps every arm's completions, and finished arms are not repeated.
"""

import argparse
import json
import time
from pathlib import Path
from statistics import fmean, stdev
from typing import Any

from clients.agents.greedy_answers import answer_tasks
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import grpo_settings, recipe_learner, recipe_policy
from symphony_fl.config.options import Recipe
from symphony_fl.learning.rl.supervised import measure_loss
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

COMMON = "limits.threads=1 tasks.validation=0 memory=none tasks.order=shuffled"


def measure_arm(recipe: Recipe, *, is_trained: bool) -> dict[str, Any]:
    policy = recipe_policy(recipe)
    policy.set(policy.initial(recipe.seed))
    learner, start = recipe_learner(recipe, policy, 0, None, {}), time.process_time()
    for round in range(1, recipe.rounds * is_trained + 1):
        report = learner.improve(round, recipe.learner.steps)
        figures = {"reward": report.reward, "kl": report.kl, **report.figures}
        print(f"  round {round}: {format_metrics(figures)}", flush=True)
    metrics, tasks = {"cpu_seconds": time.process_time() - start}, held_out_tasks(recipe)
    answers = answer_tasks(policy, recipe, tasks, recipe.learner.max_new_tokens)
    rows = [(task.prompt, answer.text, answer.reward) for task, answer in answers.list_rows()]
    rewards = [reward for _, _, reward in rows]
    metrics |= {"reward": fmean(rewards), "±": 1.96 * stdev(rewards) / len(rewards) ** 0.5}
    if getattr(recipe.learner, "supervised", 0):
        loss, tokens = measure_loss(policy, grpo_settings(recipe), tasks)
        metrics["loss"] = loss / tokens
    return {"metrics": metrics | answers.describe_completions(), "completions": rows}


def format_metrics(metrics: dict[str, float]) -> str:
    return ", ".join(f"{name} {value:.3g}" for name, value in metrics.items())


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("data")
    parser.add_argument("arms", nargs="+", help="recipe overrides, separated by spaces")
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--reward", action="append")
    parser.add_argument("--set", default="", help="overrides of all arms")
    options = parser.parse_intermixed_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    for arm in options.arms:
        settings = f"{options.set} {arm}".split()
        name = ",".join([Path(options.data).stem, Path(options.model).name, *settings])
        file = options.folder / f"{name.replace('learner.', '')}.json"
        if not file.exists():
            overrides = [*COMMON.split(), *(item for item in settings if item != "base")]
            request = TrainRequest(
                [options.data], options.model, 1, rows={"rewards": options.reward}, overrides=overrides
            )
            result = measure_arm(plan_training(request, lambda line: None), is_trained=arm != "base")
            file.write_text(json.dumps(result, indent=1))
        print(f"{arm}: {format_metrics(json.loads(file.read_text())['metrics'])}", flush=True)


if __name__ == "__main__":
    main()
