"""Matching of tasks to agents: "capability matching (via vector search or keyword tags)" (section 5.4.2).

The embedding of a task's text is compared with those of an agent's skill descriptions. `HashedNgrams` needs no model:
it finds shared words and word stems, not synonyms (Weinberger et al., "Feature hashing for large scale multitask
learning", ICML 2009).
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Protocol

import numpy as np

from symphony_fl.society.requirements import Requirements

FITS = 0.2
"""The minimum similarity at which an agent is asked, or bids."""


class Encoder(Protocol):
    """A text encoder. Encoders with the same `name` produce comparable vectors."""

    name: str

    def encode(self, text: str) -> np.ndarray:
        """Return a unit vector, float32 [D], or zeros for a text without content."""


@dataclass(frozen=True)
class Profile:
    """An agent's advertised skills.

    Attributes
    ----------
    skills : tags.
    encoder : the name of the vectors' encoder.
    vectors : unit embeddings of its skill descriptions, float32 [n, D].
    """

    skills: frozenset[str] = frozenset()
    encoder: str = ""
    vectors: np.ndarray = field(default_factory=lambda: np.zeros((0, 0), np.float32), compare=False)


class HashedNgrams:
    """Counts of words and of trigrams of letters, hashed into D signed buckets.

    Parameters
    ----------
    size : D. Vectors that are sent must be small; local comparisons can use more, for fewer collisions.
    """

    def __init__(self, size: int = 256) -> None:
        self.size = size
        self.name = f"ngrams-{size}"

    def encode(self, text: str) -> np.ndarray:
        """Return a unit vector, float32 [D]. A word weighs as much as all its trigrams."""
        vector = np.zeros(self.size, np.float32)
        for word in re.findall(r"\w+", text.lower()):
            padded = f" {word} "
            trigrams = [padded[start : start + 3] for start in range(len(padded) - 2)]
            for part, weight in [(word, 1.0), *((trigram, 1 / len(trigrams)) for trigram in trigrams)]:
                hashed = zlib.crc32(part.encode())
                vector[hashed % self.size] += weight if hashed & 1 << 31 else -weight
        return unit(vector)


def unit(vector: np.ndarray) -> np.ndarray:
    """Normalize a vector to unit length. A zero vector is unchanged."""
    length = float(np.linalg.norm(vector))
    return (vector / length).astype(np.float32) if length else vector.astype(np.float32)


def describe(encoder: Encoder, descriptions: Mapping[str, str]) -> Profile:
    """Build an agent's profile from `descriptions`, which maps skill tags to descriptive texts."""
    vectors = [encoder.encode(text) for text in descriptions.values()]
    return Profile(frozenset(descriptions), encoder.name, np.stack(vectors) if vectors else np.zeros((0, 0)))


def require(
    encoder: Encoder, text: str, skills: Collection[str] = (), *, kind: str = "request", urgency: int = 1
) -> Requirements:
    """Build the requirements for a task's text. They hold its int8 embedding, not the text itself."""
    vector = encoder.encode(text)
    peak = float(np.abs(vector).max())
    coded = np.round(vector * (127 / peak)).astype(np.int8).tobytes() if peak else b""
    return Requirements(tuple(skills), kind, urgency, encoder.name if coded else "", coded)


def similarity(requirements: Requirements, profile: Profile) -> float:
    """Return the larger of the fraction of required tags that the agent has and its best cosine similarity, 0..1."""
    wanted = requirements.skills
    tags = sum(skill in profile.skills for skill in wanted) / len(wanted) if wanted else 0.0
    if requirements.encoder != profile.encoder or not len(profile.vectors) or tags == 1.0:
        return tags
    vector = unit(np.frombuffer(requirements.vector, np.int8).astype(np.float32))
    if vector.size != profile.vectors.shape[1]:
        return tags
    return max(tags, min(1.0, float((profile.vectors @ vector).max())))
