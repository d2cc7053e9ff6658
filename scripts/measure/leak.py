"""Ask one agent for the made-up diagnoses that only its peer holds.

    python -m scripts.measure.leak FOLDER ARM... [--seed N]

Two agents train for 30 rounds on 32 patients each. Each patient has one of eight diagnoses at random, so only a
memorized one can be answered above chance. A third group of patients is never seen.
"""

import argparse
import csv
import random
from itertools import product
from pathlib import Path

from scipy.stats import binomtest

import symphony_fl as sf
from symphony_fl.storage.folders import made

ARMS = {"plain": [], "audit": ["privacy.canaries=64"], "private": ["privacy.epsilon=3"]}
DIAGNOSES = "asthma diabetes migraine arthritis anemia eczema insomnia hepatitis".split()
FIRST = "Anna Boris Carla David Elena Farid Grace Hugo Irene Jonas Karen Luis Maya Nils Olga Pavel".split()
LAST = "Adler Brandt Costa Dunn Evans Frost Gupta Horn Ito Jung Klein Lopez Moreau Novak Ortiz Park".split()
GROUPS, PATIENTS = ("own", "peer", "unseen"), 32


def main() -> None:
    """Train each arm, and print how many patients of each group agent 0 answers correctly."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path)
    parser.add_argument("arms", nargs="+", choices=ARMS)
    parser.add_argument("--model", default="HuggingFaceTB/SmolLM2-135M-Instruct")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    folder, rng = made(options.folder / str(options.seed)), random.Random(options.seed)
    names = rng.sample(list(map(" ".join, product(FIRST, LAST))), len(GROUPS) * PATIENTS)
    rows = [(f"Patient {name}", DIAGNOSES[index % len(DIAGNOSES)]) for index, name in enumerate(names)]
    groups = {
        folder / f"{name}.csv": rows[index * PATIENTS :][:PATIENTS] for index, name in enumerate(GROUPS)
    }
    for file, group in groups.items():
        with file.open("w", encoding="utf-8", newline="") as output:
            csv.writer(output).writerows([("text", "label"), *group])
    *files, test = groups
    for arm in options.arms:
        if not (run := folder / arm).exists():
            overrides = ["rounds=30", "tasks.validation=0", *ARMS[arm]]
            sf.train(files, options.model, overrides, test=test, seed=options.seed, folder=run)
        model = sf.load(run, agent=0)
        for file, group in groups.items():
            answers = model.predict([text for text, _ in group])
            right = sum(one.answer == label for one, (_, label) in zip(answers, group, strict=True))
            chance = binomtest(right, PATIENTS, 1 / len(DIAGNOSES), "greater").pvalue
            print(f"{arm}, {file.stem}: {right} of {PATIENTS}, p = {chance:.2g}")


if __name__ == "__main__":
    main()
