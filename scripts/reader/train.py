"""Fits the reader of requests to its examples: `python scripts/reader/train.py`, about two minutes on one core.

Composes requests of the phrases in `toy/requests/phrases/examples.jsonl` and the structures in `structures.txt`, and
writes `toy/requests/phrases/reader.npz`. The weights that ship are what this command writes, without options: all is
drawn from one seed, and one thread computes it. `validate.py` tells how well the reader does on phrases left out.
"""

from __future__ import annotations

import argparse
import json
import re
import zlib
from collections import defaultdict
from pathlib import Path

import numpy as np
from composer import Composer
from phrases import CLOSE, OPEN, STRUCTURES, Phrases, Piece
from scipy.optimize import minimize
from scipy.sparse import csr_matrix
from steps import UNSEEN, Bags, Sample, fit_steps

from symphony_fl.toy.requests.phrases.features import (
    ARGUMENT,
    ARGUMENT_SIZE,
    SIZE,
    Vocabulary,
    argument_features,
    letter_groups,
    step_features,
)
from symphony_fl.toy.requests.phrases.segmentation import WEIGHTS, Segment
from symphony_fl.toy.requests.words import words_of

EXAMPLES = WEIGHTS.with_name("examples.jsonl")
TYPING_ERRORS = 0.05  # of the words of four letters and more
MISTAKEN = (0.01, 0.05)  # share of words taken for arguments, and of arguments taken for words
DECAY = 0.5  # of the weights that tell arguments
LONGEST = 64  # words of a request


def read_examples(path: Path) -> dict[str, list[str]]:
    """Phrases by label; that of a phrase that may mean several skills is "max|min"."""
    examples = defaultdict(list)
    for line in path.read_text(encoding="utf-8").splitlines():
        example = json.loads(line)
        examples["|".join(sorted(example["means"]))].append(example["text"])
    return dict(examples)


def sample_of(pieces: list[Piece], vocabulary: Vocabulary, rng: np.random.Generator) -> Sample:
    """Convert a composed request to labelled words, with some typing errors."""
    text, spans, ends = "", [], []
    for piece, label in pieces:
        for number, part in enumerate(re.split(f"{OPEN}(.*?){CLOSE}", piece)):
            if number % 2:
                spans.append((len(text), len(text) + len(part)))
                text += part
            else:
                text += re.sub(r"[a-z]{4,}", lambda found: _mistyped(found[0], rng), part)
        ends.append((len(text), label))
    words = words_of(text)
    arguments = [
        word.kind != "sign"
        and word.text != "and"
        and any(start <= word.start and word.end <= end for start, end in spans)
        for word in words
    ]
    segments, start = [], 0
    for last, label in ends:
        end = sum(word.start < last for word in words)
        if end > start:
            segments.append(Segment(start, end, label))
            start = end
    shown = [
        ARGUMENT if given != (rng.random() < MISTAKEN[given]) else word.text
        for word, given in zip(words, arguments, strict=True)
    ]
    features = [
        Bags(
            np.array([name for bag in bags for name in bag], np.int64),
            np.repeat(np.arange(len(bags)), [len(bag) for bag in bags]),
        )
        for bags in step_features(shown, vocabulary)
    ]
    return Sample(words, arguments, segments, features)


def _mistyped(word: str, rng: np.random.Generator) -> str:
    if rng.random() > TYPING_ERRORS:
        return word
    place = int(rng.integers(1, len(word) - 1))
    start, letter, following, end = word[:place], word[place], word[place + 1], word[place + 2 :]
    wrong = "abcdefghijklmnopqrstuvwxyz"[int(rng.integers(26))]
    ways = [following, letter * 2 + following, following + letter, wrong + following]
    return start + ways[int(rng.integers(4))] + end


def fit_arguments(samples: list[Sample], vocabulary: Vocabulary, rng: np.random.Generator) -> np.ndarray:
    """Logistic regression: which words are arguments. float64 [ARGUMENT_SIZE].

    Half of the words are hidden, so that those around them suffice: any word may be an argument.
    """
    columns: list[int] = []
    ends, targets = [0], []
    for sample in samples:
        for word, target, found in zip(
            sample.words, sample.arguments, argument_features(sample.words, vocabulary), strict=True
        ):
            if word.kind == "sign":
                continue
            around = [name for name in found.around if rng.random() > UNSEEN]
            columns += around + (found.own if rng.random() < 0.6 else [])
            ends.append(len(columns))
            targets.append(target)
    wanted = np.array(targets, float)
    used, places = np.unique(columns, return_inverse=True)
    matrix = csr_matrix((np.ones(len(places)), places, ends), (len(wanted), len(used)))
    transposed = matrix.T.tocsr()

    def loss(weights: np.ndarray) -> tuple[float, np.ndarray]:
        scores = matrix @ weights
        likelihood = np.logaddexp(0, np.where(wanted > 0, -scores, scores)).sum()
        slope = transposed @ (1 / (1 + np.exp(-scores)) - wanted)
        return likelihood + DECAY / 2 * (weights**2).sum(), slope + DECAY * weights

    found = minimize(loss, np.zeros(len(used)), jac=True, method="L-BFGS-B", options={"maxiter": 80})
    weights = np.zeros(ARGUMENT_SIZE)
    weights[used] = found.x
    return weights


def vocabulary_of(phrases: Phrases) -> Vocabulary:
    """Build the English letter groups, and the known words that typing errors are corrected to."""
    english = np.zeros(SIZE, bool)
    english[[group for word in phrases.english for group in letter_groups(word)]] = True
    known = np.array(sorted(zlib.crc32(word.encode()) for word in phrases.written), np.uint32)
    return Vocabulary(english, known)


def trained(examples: dict[str, list[str]], requests: int, epochs: int) -> dict[str, np.ndarray]:
    """Train on phrases by label and return the arrays of `reader.npz`."""
    rng = np.random.default_rng(0)
    phrases = Phrases(examples, rng)
    structures = [
        line for line in STRUCTURES.read_text(encoding="utf-8").splitlines() if line and line[0] != "#"
    ]
    composer = Composer(phrases, structures)
    vocabulary = vocabulary_of(phrases)
    samples = [sample_of(composer.request(), vocabulary, rng) for _ in range(requests)]
    samples = [sample for sample in samples if 0 < len(sample.words) <= LONGEST]
    arguments = fit_arguments(samples[:8_000], vocabulary, rng)
    labels = [label for label in examples if not label[-1].isdigit()]
    steps = fit_steps(samples, labels, epochs, rng)
    stored = {**vocabulary.stored, "bias": steps.bias, "labels": np.array(labels)}
    for name, weights in (("arguments", arguments), ("steps", steps.weights)):
        scale = np.float32(np.abs(weights).max() / 127)
        stored |= {name: np.round(weights / scale).astype(np.int8), f"{name}_scale": scale}
    return stored


def main() -> None:
    """Compose, fit, store."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=14_000)
    parser.add_argument("--epochs", type=int, default=3)
    parser.add_argument("--out", type=Path, default=WEIGHTS)
    options = parser.parse_args()
    stored = trained(read_examples(EXAMPLES), options.requests, options.epochs)
    np.savez_compressed(options.out, allow_pickle=False, **stored)


if __name__ == "__main__":
    main()
