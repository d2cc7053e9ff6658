"""An agent's validation scores by round, from which the gate of self-play follows."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path

from symphony_fl.storage.folders import write_json
from symphony_fl.storage.versions import add_version, check_version

FILE = "validation.json"
MAX_STORED = 1000


@dataclass(frozen=True)
class ValidationScores:
    """Mean scores by round on `count` rows with the digest `rows`."""

    rows: str = ""
    count: int = 1
    scores: dict[int, float] = field(default_factory=dict)

    def list_before(self, round: int) -> list[float]:
        """Return the scores of earlier rounds in order. A resumed run may have stored later ones."""
        return [score for validated, score in sorted(self.scores.items()) if validated < round]


def read_validation_scores(folder: Path) -> ValidationScores:
    """Return the stored scores; none if the file is missing or corrupt. Raises FormatError."""
    try:
        values = json.loads((folder / FILE).read_bytes())
        check_version(values, folder / FILE)
        scores = {int(round): float(score) for round, score in values["scores"]}
        return ValidationScores(values["rows"], int(values["count"]), scores)
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return ValidationScores()


def store_validation_score(folder: Path, round: int, score: float, rows: str, count: int) -> None:
    """Add or replace a round's score in the folder's `validation.json`, which retains the last `MAX_STORED` rounds.

    `rows` is the digest of the `count` validation rows. Stored scores with another digest are dropped.
    """
    stored = read_validation_scores(folder)
    scores = sorted(((stored.scores if stored.rows == rows else {}) | {round: score}).items())
    write_json(
        folder / FILE, add_version({"rows": rows, "count": count, "scores": scores[-MAX_STORED:]}, FILE)
    )
