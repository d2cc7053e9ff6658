"""An agent's confidence in its answers, corrected by what became of earlier ones (`society/calibration.py`).

After each evaluation the agent's home holds the curve that was fitted through its answers to held-out tasks.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from symphony_fl.learning.generation import Generate, Generated
from symphony_fl.learning.skills.base import Stop
from symphony_fl.society.calibration import calibrated
from symphony_fl.storage.folders import write_json

CURVE_FILE = "confidence.json"


def write_curve(home: Path, curve: Sequence[float]) -> None:
    """Keep (offset, slope) in an agent's home."""
    write_json(home / CURVE_FILE, list(curve))


def read_curve(home: Path) -> np.ndarray:
    """float64 [2]; (0, 1), which changes nothing, in a home without an evaluation."""
    file = home / CURVE_FILE
    return np.array(json.loads(file.read_text(encoding="utf-8")) if file.is_file() else (0.0, 1.0))


class CorrectedConfidence:
    """`Generate` whose free text comes with the probability that it is right; choices stay as they are."""

    def __init__(self, generate: Generate, curve: np.ndarray) -> None:
        self._generate = generate
        self._curve = curve

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[Stop] = (),
        seed: int = 0,
    ) -> list[Generated]:
        """See `Generate`."""
        found = self._generate(prompts, choices=choices, max_new_tokens=max_new_tokens, stop=stop, seed=seed)
        if choices:
            return found
        corrected = calibrated(np.array([reply.confidence for reply in found]), self._curve).tolist()
        return [replace(reply, confidence=value) for reply, value in zip(found, corrected, strict=True)]
