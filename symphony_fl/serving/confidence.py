"""An agent's answer confidence, calibrated on earlier outcomes (`society/calibration.py`).

Each evaluation fits a curve to the agent's held-out answers and stores it in the agent's state directory.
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
    """Save the (offset, slope) that calibrates an agent's confidence, in its state directory."""
    write_json(home / CURVE_FILE, list(curve))


def read_curve(home: Path) -> np.ndarray:
    """Load the (offset, slope) that calibrates an agent's confidence; the identity (0, 1) before any evaluation."""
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
        """Generate as `Generate` does, and calibrate each confidence unless `choices` restricts the answers."""
        replies = self._generate(
            prompts, choices=choices, max_new_tokens=max_new_tokens, stop=stop, seed=seed
        )
        if choices:
            return replies
        corrected = calibrated(np.array([reply.confidence for reply in replies]), self._curve).tolist()
        return [replace(reply, confidence=value) for reply, value in zip(replies, corrected, strict=True)]
