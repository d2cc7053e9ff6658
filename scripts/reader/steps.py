"""Fits the weights of the semi-Markov conditional random field in `segmentation.py`.

A segment's score is what its first word contributes and what its last word does. So one pass from left to right sums
over all ways to cut a request, and one back gives the gradient. Written in numpy: tensors that track gradients take
several times as long for steps this small.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from scipy.sparse import csr_matrix

from symphony_fl.toy.requests.phrases.features import SIZE
from symphony_fl.toy.requests.phrases.segmentation import Segment
from symphony_fl.toy.requests.words import Word

UNSEEN = 0.2  # share of features that are hidden, so that the others learn to do without
BATCH = 40
RATE = 0.4
DECAY = 4e-6


class Bags(NamedTuple):
    """Features and the word that each belongs to, int64 [n] both, in the order of the words."""

    names: np.ndarray
    words: np.ndarray


class Sample(NamedTuple):
    """A composed request: what is known about it, and its step features by kind."""

    words: list[Word]
    arguments: list[bool]
    segments: list[Segment]
    features: list[Bags]


class Steps(NamedTuple):
    """Weights of features, float32 [SIZE, L], and what each label starts with, [L]."""

    weights: np.ndarray
    bias: np.ndarray


def fit_steps(samples: list[Sample], labels: list[str], epochs: int, rng: np.random.Generator) -> Steps:
    """By AdaGrad, requests of like length together; the learning rate falls to zero."""
    parameters = np.zeros((SIZE + 1, len(labels)), np.float32)  # the bias last
    squares = np.zeros_like(parameters)
    count, done = epochs * -(-len(samples) // BATCH), 0
    for epoch in range(epochs):
        order = np.argsort([len(sample.words) + 6 * rng.random() for sample in samples])
        batches = [order[start : start + BATCH] for start in range(0, len(order), BATCH)]
        losses = []
        for number in rng.permutation(len(batches)):
            batch = [samples[place] for place in batches[number]]
            loss, slope = loss_and_slope(parameters, batch, labels, rng)
            slope += DECAY * parameters
            squares += slope**2
            parameters -= RATE * (1 - 0.98 * done / count) * slope / (np.sqrt(squares) + 1e-10)
            done += 1
            losses.append(loss)
        print(f"epoch {epoch + 1}: {np.mean(losses):.3f} nats per request", flush=True)
    return Steps(parameters[:-1], parameters[-1])


def loss_and_slope(
    parameters: np.ndarray, samples: list[Sample], labels: list[str], rng: np.random.Generator | None
) -> tuple[float, np.ndarray]:
    """Mean negative log-likelihood of the samples' segments, and its gradient. rng: hides features; None hides none."""
    count, length = len(samples), max(len(sample.words) for sample in samples)
    matrix = _matrix(samples, length, rng)
    summed = (matrix @ parameters[:-1]).reshape(5, count, length, -1).astype(float)
    own, pairs, gaps = (_reaching(one) for one in summed[:3])
    starts, ends = summed[3:]
    before = (
        starts - own[:, :-2] - pairs[:, 1:-1]
    )  # pairs and gaps reach back: a segment's first words have none
    first, alone = before - gaps[:, 2:], before - gaps[:, 1:-1]
    last = own[:, 1:-1] + pairs[:, 1:-1] + gaps[:, 1:-1] + ends + parameters[-1]

    lengths = np.array([len(sample.words) for sample in samples])
    total, by_first, by_alone, by_last = _all_ways(first, alone, last, lengths)
    known = 0.0
    for row, sample in enumerate(samples):
        for segment in sample.segments:
            label, end = labels.index(segment.label), segment.end - 1
            begun, by_begun = (alone, by_alone) if segment.start == end else (first, by_first)
            known += begun[row, segment.start, label] + last[row, end, label]
            by_begun[row, segment.start, label] -= 1
            by_last[row, end, label] -= 1

    by_before = by_first + by_alone
    by_gaps = by_last - by_alone
    by_gaps[:, 1:] -= by_first[:, :-1]
    later = np.zeros_like(by_before)
    later[:, :-1] = by_before[:, 1:]
    slopes = [_from_there_on(one) for one in (by_last - later, by_last - by_before, by_gaps)]
    stacked = np.stack([*slopes, by_before, by_last]).reshape(-1, len(labels)).astype(np.float32)
    slope = np.vstack([matrix.T @ stacked, by_last.sum((0, 1), dtype=float)[None]]) / count
    return (total - known) / count, slope.astype(np.float32)


def _all_ways(
    first: np.ndarray, alone: np.ndarray, last: np.ndarray, lengths: np.ndarray
) -> tuple[float, np.ndarray, np.ndarray, np.ndarray]:
    """Sum of the log partition functions, and its gradient: how likely a segment begins or ends at each word.

    first, alone, last: what a word contributes as the first of several in a segment, as the only one, and as the
    last, [B, T, L] each.
    """
    count, length, kinds = first.shape
    totals = np.zeros((length + 1, count))
    begun = np.full((length + 1, count, kinds), -1e9)  # segments that go on
    ended = np.empty((length, count, kinds))
    for place in range(length):
        now = totals[place][:, None]
        ended[place] = np.logaddexp(begun[place], now + alone[:, place])
        begun[place + 1] = np.logaddexp(begun[place], now + first[:, place])
        totals[place + 1] = np.logaddexp.reduce(ended[place] + last[:, place], 1)
    by_first, by_alone, by_last = (np.zeros_like(first) for _ in range(3))
    by_total, by_begun = np.zeros(count), np.zeros((count, kinds))
    for place in reversed(range(length)):
        now = totals[place][:, None]
        by_total = by_total + (lengths == place + 1)
        by_last[:, place] = by_total[:, None] * np.exp(
            ended[place] + last[:, place] - totals[place + 1][:, None]
        )
        by_alone[:, place] = by_last[:, place] * np.exp(now + alone[:, place] - ended[place])
        by_first[:, place] = by_begun * np.exp(now + first[:, place] - begun[place + 1])
        by_begun = by_last[:, place] + by_begun - by_alone[:, place] - by_first[:, place]
        by_total = (by_alone[:, place] + by_first[:, place]).sum(1)
    return float(totals[lengths, np.arange(count)].sum()), by_first, by_alone, by_last


def _matrix(samples: list[Sample], length: int, rng: np.random.Generator | None) -> csr_matrix:
    """Which features each word has, [5 B T, SIZE]."""
    rows = len(samples) * length
    words = [
        kind * rows + row * length + sample.features[kind].words
        for kind in range(5)
        for row, sample in enumerate(samples)
    ]
    names = np.concatenate([sample.features[kind].names for kind in range(5) for sample in samples])
    places = np.concatenate(words)
    if rng is not None:
        kept = rng.random(len(names)) > UNSEEN
        names, places = names[kept], places[kept]
    offsets = np.searchsorted(places, np.arange(5 * rows + 1))
    return csr_matrix((np.ones(len(names), np.float32), names, offsets), (5 * rows, SIZE))


def _reaching(one: np.ndarray) -> np.ndarray:
    """Return the prefix sums over words, [B, T + 2, L]."""
    return np.pad(one.cumsum(1), ((0, 0), (1, 1), (0, 0)))


def _from_there_on(one: np.ndarray) -> np.ndarray:
    """Return the suffix sums over words, each including its own word."""
    return one[:, ::-1].cumsum(1)[:, ::-1]
