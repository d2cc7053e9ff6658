"""How the reader does on wordings that it was not trained on: `python scripts/reader/validate.py`, two minutes.

Leaves every fifth phrase of `examples.jsonl` out, fits the reader to the others, and asks it the ones left out. Choose
between features or parameters by these figures, never by the sets of `symphony bench requests` alone.
"""

from __future__ import annotations

import argparse
import json
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
from phrases import TAKES
from spoken import VALUES
from train import EXAMPLES, read_examples, trained

from symphony_fl.requests import segmentation
from symphony_fl.toy.requests.benchmark.figures import measured
from symphony_fl.toy.symbolic import LETTERS, LONGEST, SMALL

FOLDS = 5
WORDS = [word for word in VALUES if set(word) <= set(LETTERS) and len(word) <= LONGEST]


def request_of(text: str, label: str, rng: np.random.Generator) -> dict[str, Any]:
    """Fill a phrase with values, in the format of the benchmark's requests."""
    takes = TAKES.get(label.rstrip("01").split("|")[0], "word")
    values = [WORDS[int(rng.integers(len(WORDS)))]]
    if takes == "digits":
        values = [str(rng.integers(100, 9999))]
    if takes == "numbers":
        values = [str(rng.integers(20, 99)), str(rng.integers(1, SMALL + 1))]
    for value in values * text.count("{}"):
        text = text.replace("{}", value, 1)
    if label == "other":
        return {"text": text, "kind": "impossible", "steps": []}
    if label not in TAKES:
        return {"text": text, "kind": "ambiguous", "steps": []}
    return {"text": text, "kind": "single", "steps": [{"skill": label, "on": values}]}


def main() -> None:
    """Print the shares of one fold."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--fold", type=int, default=0, choices=range(FOLDS))
    parser.add_argument("--requests", type=int, default=7_000)
    parser.add_argument("--epochs", type=int, default=2)
    parser.add_argument("--keep", type=Path, help="folder for the weights and the requests")
    options = parser.parse_args()
    examples = read_examples(EXAMPLES)
    rng = np.random.default_rng(options.fold)
    left_out, kept = [], {}
    for label, texts in examples.items():
        folds = rng.permutation(len(texts)) % FOLDS
        kept[label] = [text for text, fold in zip(texts, folds, strict=True) if fold != options.fold]
        if label not in ("chatter", "again", "add1", "subtract1"):  # these are no requests
            out = [text for text, fold in zip(texts, folds, strict=True) if fold == options.fold]
            left_out += [request_of(text, label, rng) for text in out]
    folder = options.keep or Path(tempfile.mkdtemp())
    requests = folder / "left_out.jsonl"
    requests.write_text("".join(json.dumps(row) + "\n" for row in left_out), encoding="utf-8")
    segmentation.WEIGHTS = folder / "reader.npz"
    np.savez_compressed(
        segmentation.WEIGHTS, allow_pickle=False, **trained(kept, options.requests, options.epochs)
    )
    print(json.dumps(measured(requests), indent=2))


if __name__ == "__main__":
    main()
