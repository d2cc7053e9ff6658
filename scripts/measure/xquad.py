"""Compare self-play on documents with its controls, on XQuAD (Artetxe, Ruder and Yogatama, 2020).

    python -m scripts.measure.xquad xquad.en.json FOLDER ARM[:SEED]... [--split dev] [--set KEY=VALUE]...

Four agents share articles 0-31 as plain text. Articles 32-35 are for tuning, and 200 questions of the rest for testing,
each with the sentence that holds its answer. Agent k answers every fourth question from the kth. Finished arms are
reused, and the table covers all of them.
"""

import argparse
import json
import random
from pathlib import Path
from typing import Any

import numpy as np
from scipy.stats import bootstrap

import symphony_fl as sf
from scripts.convert_jobs import list_questions
from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.config.options import Recipe
from symphony_fl.learning.saved_adapter import adapters_in, load_adapter
from symphony_fl.serving.evaluation import evaluate_adapter
from symphony_fl.sources.documents.skill import TEMPLATE
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
AGENTS = 4
ARMS = {
    "base": ["selfplay=none"],
    "warm_start": ["selfplay=grounded"],
    "default": [],
    "selfplay": ["selfplay=grounded"],
    "unchecked": ["selfplay=grounded", "selfplay.checks=false"],
    "isolated": ["selfplay=grounded", "strategy=isolated"],
    "cloze": ["selfplay=none"],
    "format": ["selfplay=none", "learner.supervised=0", "learner.prompts=4"],
    "gold": ["selfplay=none"],
}
FORMAT_REWARD = """
def reward_span(completions, context, **kwargs):
    replies = [text.strip(" .") for text in completions]
    return [(reply in passage) * min(1, 4 / len(reply.split())) if reply.split() else 0.0
            for reply, passage in zip(replies, context)]
"""


def write_data(source: Path, folder: Path) -> None:
    articles = json.loads(source.read_bytes())["data"]
    (folder / "articles").mkdir(parents=True)
    for index, article in enumerate(articles[:32]):
        text = "\n\n".join(paragraph["context"] for paragraph in article["paragraphs"])
        (folder / "articles" / f"{index}.txt").write_text(text, encoding="utf-8")
    dev, test = list_questions(articles[32:36]), random.Random(0).sample(list_questions(articles[36:]), 200)
    tables = {"monitor": dev[:4]}
    for agent in range(AGENTS):
        tables[f"dev{agent}"], tables[f"test{agent}"] = dev[agent::AGENTS], test[agent::AGENTS]
        tables[f"gold{agent}"] = list_questions(articles[agent:32:AGENTS])
    for name, rows in tables.items():
        (folder / f"{name}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    (folder / "format_reward.py").write_text(FORMAT_REWARD)


def build_recipe(data: Path, arm: str, overrides: list[str]) -> Recipe:
    rows: dict[str, Any] = {"test": str(data / "monitor.jsonl"), "passage_words": 1}
    if arm == "format":
        rows["rewards"] = [f"{data / 'format_reward.py'}:reward_span"]
    request = TrainRequest([str(data / "articles")], MODEL, rows=rows, overrides=[*ARMS[arm], *overrides])
    recipe = plan_training(request, lambda line: None)
    if arm != "gold":
        return recipe
    documents = recipe.tasks.rows[0]
    labelled = type(documents)(
        **documents.model_dump(include={"name", "test", "metric", "max_new_tokens", "stop"}),
        files=[str(data / f"gold{agent}.jsonl") for agent in range(AGENTS)],
        template=TEMPLATE,
        answer="answer",
    )
    return recipe.model_copy(update={"tasks": recipe.tasks.model_copy(update={"rows": [labelled]})})


def score_arm(folder: Path, arm: str, seed: str, split: str, overrides: list[str]) -> list[float]:
    recipe, run = build_recipe(folder / "data", arm, [f"seed={seed}", *overrides]), folder / f"{arm}-{seed}"
    trained = arm not in ("base", "warm_start")
    if trained:
        sf.run(recipe, folder=run)
    policy, scores = recipe_policy(recipe), []
    policy.set(recipe_start(recipe, policy)[0])
    for agent in range(AGENTS):
        if trained:
            policy.set(load_adapter(adapters_in(run)[agent], policy.layout))
        scores += [
            row.score
            for row in evaluate_adapter(policy, recipe, str(folder / "data" / f"{split}{agent}.jsonl"))
        ]
    return scores


def print_table(folder: Path, split: str, reference: str) -> None:
    """Print each arm's F1 by seed, and the lead of `reference` with a 95 % bootstrap interval over questions."""
    runs = {
        arm: [json.loads(path.read_text()) for path in sorted(folder.glob(f"{arm}-*.{split}.json"))]
        for arm in ARMS
    }
    for arm, seeds in runs.items():
        lead = ""
        if seeds and runs[reference] and arm != reference:
            differences = 100 * (np.mean(runs[reference], axis=0) - np.mean(seeds, axis=0))
            low, high = bootstrap((differences,), np.mean, random_state=0).confidence_interval
            lead = f"{differences.mean():+.1f} ({low:+.1f} to {high:+.1f})"
        if seeds:
            print(
                f"| {arm} | {', '.join(f'{100 * np.mean(scores):.1f}' for scores in seeds)} | {lead} |",
                flush=True,
            )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("source", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("arms", nargs="*", help=", ".join(ARMS))
    parser.add_argument("--split", choices=["dev", "test"], default="test")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="Recipe override.")
    parser.add_argument(
        "--reference", choices=list(ARMS), default="selfplay", help="The arm to compare with."
    )
    options = parser.parse_args()
    folder = options.folder.resolve()
    if not (folder / "data").exists():
        write_data(options.source, folder / "data")
    for item in options.arms:
        arm, _, seed = item.partition(":")
        path = folder / f"{arm}-{seed or 0}.{options.split}.json"
        if not path.exists():
            path.write_text(json.dumps(score_arm(folder, arm, seed or "0", options.split, options.set)))
    print_table(folder, options.split, options.reference)


if __name__ == "__main__":
    main()
