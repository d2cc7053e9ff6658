"""Measure the gain from unlabelled rows, with two labelled rows per SNIPS intent and four agents.

    python -m scripts.measure.unlabelled FOLDER snips.csv snips_test.csv [ARM... key=value...] [--seed N]

The files come from scripts/convert_snips.py. Without an arm, the finished runs in FOLDER are compared.
"""

import argparse
import csv
import random
from collections import defaultdict
from pathlib import Path

import symphony_fl as sf
from scripts.measure.paired import print_table, read_scores

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
LABELLED, UNLABELLED, TUNING = 2, 2000, 280  # rows per intent, and rows in all
COMMON = "limits.threads=1 limits.at_once=1 tracking.plots=false tracking.agents=false"
SKEW = "dirichlet:0.3:group"
ARMS = {
    "votes": ("iid", ""),
    "labels": ("iid", "selfplay=none"),
    "skewed votes": (SKEW, ""),
    "skewed labels": (SKEW, "selfplay=none"),
    "skewed forced balance": (SKEW, "selfplay.balance=100"),
}


def write_rows(source: Path, folder: Path, seed: int) -> tuple[Path, Path]:
    """Write a seed's training rows, and rows for tuning. Only the partition reads `group`, the true intent."""
    with source.open(encoding="utf-8", newline="") as file:
        rows = list({row["text"]: row["intent"] for row in csv.DictReader(file)}.items())
    random.Random(seed).shuffle(rows)
    by_intent = defaultdict(list)
    for row in rows[UNLABELLED + TUNING :]:
        by_intent[row[1]].append(row)
    training = [(text, intent, intent) for own in by_intent.values() for text, intent in own[:LABELLED]]
    training += [(text, "", intent) for text, intent in rows[:UNLABELLED]]
    paths = folder / f"rows_{seed}" / "snips.csv", folder / f"rows_{seed}" / "tuning.csv"
    paths[0].parent.mkdir(parents=True, exist_ok=True)
    for path, lines in zip(
        paths, (training, [(*row, "") for row in rows[UNLABELLED:][:TUNING]]), strict=True
    ):
        if not path.exists():
            with path.open("w", encoding="utf-8", newline="") as file:
                csv.writer(file).writerows([("text", "intent", "group"), *lines])
    return paths


def main() -> None:
    """Run the named arms, and print the comparison."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for name in ("folder", "train", "test"):
        parser.add_argument(name, type=Path)
    parser.add_argument("words", nargs="*", metavar="ARM", help=", ".join(ARMS))
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--rounds", type=int, default=14)
    parser.add_argument(
        "--tune", action="store_true", help="evaluate on other training rows instead of the test rows"
    )
    options = parser.parse_args()
    overrides = [word for word in options.words if "=" in word]
    train, tuning = write_rows(options.train, options.folder, options.seed)
    for arm in (word for word in options.words if word not in overrides):
        partition, settings = ARMS[arm]
        sf.train(
            train,
            MODEL,
            [*f"{COMMON} {settings}".split(), *overrides],
            test=tuning if options.tune else options.test,
            partition=partition,
            prompt="text",
            answer="intent",
            rounds=options.rounds,
            seed=options.seed,
            in_process=True,
            folder=options.folder / " ".join([arm, *overrides]) / str(options.seed),
        )
    arms = defaultdict(dict)
    for result in sorted(options.folder.glob("*/*/result.json")):
        arms[result.parents[1].name][int(result.parent.name)] = read_scores(result.parent)
    for reference in ("votes", "skewed votes"):
        is_skewed = reference.startswith("skewed")
        print_table(
            {name: runs for name, runs in arms.items() if name.startswith("skewed") == is_skewed}, reference
        )


if __name__ == "__main__":
    main()
