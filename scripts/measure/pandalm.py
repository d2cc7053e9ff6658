"""Compare DPO over gossip, and the judges, with a longer-is-better rule on PandaLM's human labels (Wang et al., 2023).

    python -m scripts.measure.pandalm testset-v1.json FOLDER dpo [--set KEY=VALUE]...
    python -m scripts.measure.pandalm testset-v1.json FOLDER judges|panel [--pairs N] [--model NAME]

A pair's label is the majority of its three annotators; ties and responses that are not text are dropped. Three tenths
of the prompts are held out, by hash. A predicted tie counts half. Intervals are 95 % bootstrap intervals over prompts.
"""

import argparse
import hashlib
import json
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

import numpy as np
import torch

import symphony_fl as sf
from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.learning.feedback.contents import Preference, Reward
from symphony_fl.learning.feedback.measures import score_replies
from symphony_fl.learning.feedback.records import Provenance
from symphony_fl.learning.feedback.store import FeedbackStore
from symphony_fl.learning.feedback.transfer import import_file
from symphony_fl.learning.judges.collab_eval import CollabEval
from symphony_fl.learning.judges.dual_evaluation import DEFAULT_RUBRIC, evaluate
from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.judges.rubric import RubricJudge
from symphony_fl.learning.judges.verdicts import Comparison, Pair
from symphony_fl.learning.model.adapters import get_policy
from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
BASELINE = "longer is better"
CRITERIA = {  # by judge of the panel
    "correctness": "It answers the request correctly.",
    "helpfulness": "It is more helpful and complete.",
    "clarity": "It is clearer, and does not repeat itself.",
}
MARGINS = {"A": 1, "B": -1, "tie": 0}
SETTINGS = [
    "agents=4",
    "rounds=6",
    "limits.threads=1",
    "learner.steps=0",
    "tasks.held_out=1",
    "tasks.rows.metric=f1",
    "tasks.rows.max_new_tokens=8",
    "feedback=lessons",
    "feedback.source=file",
    "feedback.preferences=dpo",
    "feedback.reference=start",
    "feedback.replay=0",
    "feedback.steps=4",
    "feedback.batch=1",  # on a CPU, padding makes larger batches several times slower per pair
    "feedback.learning_rate=3e-4",
]


def write_splits(source: Path, folder: Path) -> None:
    splits: dict[str, list[dict[str, str]]] = {"train": [], "test": []}
    for row in json.loads(source.read_bytes()):
        label, votes = Counter(row[f"annotator{index}"] for index in (1, 2, 3)).most_common(1)[0]
        responses = row["response1"], row["response2"]
        if not label or votes < 2 or set(map(type, responses)) != {str} or responses[0] == responses[1]:
            continue
        prompt = "\n\n".join(filter(None, (row["instruction"], row["input"])))
        # The first of these tenths is the one that a run holds out anyway.
        tenth = int.from_bytes(hashlib.sha256(prompt.encode()).digest()[:8], "big") % 10
        pair = {"prompt": prompt, "chosen": responses[label - 1], "rejected": responses[2 - label]}
        splits["test" if tenth < 3 else "train"].append(pair)
    folder.mkdir(parents=True, exist_ok=True)
    for name, rows in splits.items():
        (folder / f"{name}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


def import_pairs(file: Path) -> list[Preference]:
    with closing(FeedbackStore(Path(":memory:"))) as store:
        import_file(store, file, Provenance())
        pairs = [record.content for record in store if isinstance(record.content, Preference)]
    print(
        f"{file.name}: {len(pairs)} distinct pairs, {len({pair.prompt for pair in pairs})} prompts",
        flush=True,
    )
    return pairs


def build_recipe(folder: Path, model: str, overrides: list[str]) -> Recipe:
    """Use the defaults of `symphony train`. Its skill only supplies the prompt format: there are no task steps."""
    rows = {"prompt": "prompt", "answer": "chosen"}
    tasks = folder / "tasks.jsonl"
    tasks.write_text(
        "".join(json.dumps({"prompt": f"Say {n}.", "chosen": f"It is {n}."}) + "\n" for n in range(60))
    )
    settings = [*SETTINGS, "tasks.validation=0", f"feedback.source.path={folder / 'train.jsonl'}", *overrides]
    return plan_training(TrainRequest([str(tasks)], model, rows=rows, overrides=settings), lambda line: None)


def measure_dpo(
    folder: Path, pairs: list[Preference], model: str, overrides: list[str]
) -> dict[str, list[float]]:
    """Return each rule's margin for the chosen response, with the first agent's adapter."""
    settings = hashlib.sha256(json.dumps([model, *overrides]).encode()).hexdigest()[:8]
    run_folder = folder / f"run-{settings}"
    if not run_folder.exists():
        sf.run(build_recipe(folder, model, overrides), folder=run_folder, in_process=True)
    run = FinishedRun(run_folder)
    adapters = [run.policy(agent).get() for agent in run.agents]
    print(f"largest difference between the agents' adapters: {np.ptp(adapters, axis=0).max():.2g}")
    policy, form = run.policy(run.agents[0]), task_form(run.recipe)
    scores = {}
    for prompt in dict.fromkeys(pair.prompt for pair in pairs):
        texts = sorted(
            {(prompt, text) for p in pairs if p.prompt == prompt for text in (p.chosen, p.rejected)}
        )
        after, lengths = score_replies(policy, form, texts)
        with policy.holding(np.zeros_like(adapters[0])):
            before, _ = score_replies(policy, form, texts)
        scores |= dict(
            zip(texts, np.stack([before / lengths, after / lengths, after - before], 1), strict=True)
        )
    margins = np.array([scores[p.prompt, p.chosen] - scores[p.prompt, p.rejected] for p in pairs])
    names = ("agreement before DPO", "agreement after DPO", "implicit reward of DPO")
    return dict(zip(names, margins.T.tolist(), strict=True))


class RecordingJudge(SwappedJudge):
    """Keeps its latest verdicts, so that a dual evaluation or a panel also measures this judge alone."""

    def compare(self, pairs: list[Pair]) -> list[Comparison]:
        self.latest = super().compare(pairs)
        return self.latest


def load_voice(model: str) -> PolicyGeneration:
    policy = get_policy(model, "none", "float32", "cpu", "lora", 1, 1.0, "all-linear")
    policy.set(np.zeros_like(policy.get()))
    return PolicyGeneration(policy)


def measure_panel(pairs: list[Preference], model: str) -> dict[str, list[float]]:
    """Return the margins of one judge per criterion, of their vote, and of their discussion."""
    voice = load_voice(model)
    judges = {name: RecordingJudge(voice, criterion) for name, criterion in CRITERIA.items()}
    panel = CollabEval(list(judges.values()), SwappedJudge(voice))
    margins: dict[str, list[float]] = {name: [] for name in (*judges, "vote", "CollabEval")}
    for number, pair in enumerate(pairs, start=1):
        (verdict,) = panel.compare([Pair(pair.prompt, pair.chosen, pair.rejected)])
        for name, judge in judges.items():
            margins[name].append(MARGINS[judge.latest[0].preferred])
        margins["vote"].append(sum(margins[name][-1] for name in judges))
        margins["CollabEval"].append(MARGINS[verdict.preferred])
        print(f"{number} of {len(pairs)} pairs are judged", flush=True)
    return margins


def measure_judges(pairs: list[Preference], model: str) -> dict[str, list[float]]:
    """Return each judge's margin for the chosen response."""
    voice = load_voice(model)
    comparing = RecordingJudge(voice)
    grading = RubricJudge(voice, DEFAULT_RUBRIC)
    margins: dict[str, list[float]] = {"pairwise judge": [], "rubric judge": [], "dual evaluation": []}
    for pair in pairs:
        contents = evaluate(pair.prompt, [pair.chosen, pair.rejected], "", comparing, grading)
        grades = {content.completion: content.reward for content in contents if isinstance(content, Reward)}
        winners = [content.chosen for content in contents if isinstance(content, Preference)]
        margins["pairwise judge"].append(MARGINS[comparing.latest[0].preferred])
        margins["rubric judge"].append(grades[pair.chosen] - grades[pair.rejected])
        margins["dual evaluation"].append(winners.count(pair.chosen) - winners.count(pair.rejected))
    return margins


def format_interval(values: np.ndarray, prompts: np.ndarray, sign: str = "") -> str:
    sums, counts = np.bincount(prompts, values), np.bincount(prompts)
    draws = np.random.default_rng(0).integers(len(sums), size=(10_000, len(sums)))
    low, high = 100 * np.quantile(sums[draws].sum(axis=1) / counts[draws].sum(axis=1), [0.025, 0.975])
    return f"{100 * values.mean():{sign}.1f} ({low:{sign}.1f} to {high:{sign}.1f})"


def print_table(pairs: list[Preference], margins: dict[str, list[float]]) -> None:
    margins = {BASELINE: [len(pair.chosen) - len(pair.rejected) for pair in pairs]} | margins
    scores = {name: (np.sign(values) + 1) / 2 for name, values in margins.items()}
    prompts = np.unique([pair.prompt for pair in pairs], return_inverse=True)[1]
    print(f"{len(pairs)} pairs, {prompts.max() + 1} prompts, one seed")
    print("| Rule | Agreement, % | Lead over the baseline | Ties |")
    for name, score in scores.items():
        lead = format_interval(score - scores[BASELINE], prompts, "+")
        print(f"| {name} | {format_interval(score, prompts)} | {lead} | {(score == 0.5).sum()} |")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("source", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("part", choices=["dpo", "judges", "panel"])
    parser.add_argument("--model", default=MODEL)
    parser.add_argument("--pairs", type=int, help="Evaluate a random sample of the held-out pairs.")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="Recipe override.")
    options = parser.parse_args()
    torch.set_num_threads(1)
    folder = options.folder.resolve()
    write_splits(options.source, folder)
    import_pairs(folder / "train.jsonl")
    pairs = import_pairs(folder / "test.jsonl")
    if options.pairs:
        pairs = random.Random(0).sample(pairs, options.pairs)
    if options.part == "dpo":
        margins = measure_dpo(folder, pairs, options.model, options.set)
    elif options.part == "judges":
        margins = measure_judges(pairs, options.model)
    else:
        margins = measure_panel(pairs, options.model)
    (folder / f"{options.part}.json").write_text(json.dumps(margins))
    print_table(pairs, margins)


if __name__ == "__main__":
    main()
