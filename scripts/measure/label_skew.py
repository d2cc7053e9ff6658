"""Compare the priors of the logit adjustment: four agents train on the eight commonest labels of a table.

    python -m scripts.measure.label_skew TABLE MODEL SCENARIO ARM... [--seed 0] [--rounds 6]

TABLE is a CSV file with the columns `text` and `category`, such as Banking77's.

Scenarios
    rare        all agents have the same frequencies: four rows in five are relabelled with the first label
    skewed      each label's rows are divided in shares from Dirichlet(0.3)
    disjoint    each agent has two labels

Arms
    none, uniform, pooled    no adjustment, or one towards that prior; a simulation takes `pooled`
    device                   each agent knows only its own counts
"""

import argparse
import csv
import json
import tempfile
from collections import Counter
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import patch

import numpy as np
from in_this_process import play

from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.plan import plan_training

AGENTS, LABELS, TEST_ROWS = 4, 8, 12  # test rows per label
KNOWN_COUNTS = {
    "none": None,
    "uniform": lambda skill: [1] * len(skill.labels),
    "pooled": None,
    "device": PromptAnswer.count_levels,
}


def write_files(table: Path, scenario: str, seed: int, folder: Path) -> list[str]:
    """Write each agent's rows, and then the test rows."""
    rng = np.random.default_rng(seed)
    with table.open(encoding="utf-8", newline="") as stream:
        rows = list(csv.DictReader(stream))
    labels = [label for label, _ in Counter(row["category"] for row in rows).most_common(LABELS)]
    parts: list[list[str]] = [[] for _ in range(AGENTS + 1)]
    for index, label in enumerate(labels):
        shares = {
            "rare": np.full(AGENTS, 1 / AGENTS),
            "skewed": rng.dirichlet([0.3] * AGENTS),
            "disjoint": np.eye(AGENTS)[index % AGENTS],
        }[scenario]
        for position, text in enumerate(rng.permutation([r["text"] for r in rows if r["category"] == label])):
            answer = labels[0] if scenario == "rare" and rng.random() < 0.8 else label
            owner = AGENTS if position < TEST_ROWS else rng.choice(AGENTS, p=shares)
            parts[owner].append(json.dumps({"text": text, "label": "ABCDEFGH"[labels.index(answer)]}))
    files = [folder / f"part{index}.jsonl" for index in range(len(parts))]
    for file, lines in zip(files, parts, strict=True):
        file.write_text("\n".join(lines), encoding="utf-8")
    return list(map(str, files))


def measure(options: argparse.Namespace, arm: str, folder: Path) -> float:
    """Return the agents' mean accuracy on the test rows."""
    *files, test = write_files(options.table, options.scenario, options.seed, folder)
    overrides = [f"rounds={options.rounds}", f"seed={options.seed}", "tasks.validation=0"]
    overrides += [f"learner.adjust_logits={json.dumps(arm != 'none')}", "tracking.plots=false"]
    rows = {"test": test, "template": "Classify: {text}"}
    counts = KNOWN_COUNTS[arm]
    with patch.object(PromptAnswer, "pooled_counts", property(counts)) if counts else nullcontext():
        recipe = plan_training(TrainRequest(files, options.model, None, None, rows, overrides), print)
        return float(play(recipe, folder / "run")["accuracy_after"])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("table", type=Path)
    parser.add_argument("model")
    parser.add_argument("scenario", choices=("rare", "skewed", "disjoint"))
    parser.add_argument("arms", nargs="+", choices=KNOWN_COUNTS)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--rounds", type=int, default=6)
    options = parser.parse_args()
    for arm in options.arms:
        with tempfile.TemporaryDirectory() as folder:
            print(f"{options.scenario}, {arm}: {measure(options, arm, Path(folder)):.3f}", flush=True)


if __name__ == "__main__":
    main()
