"""An agent's answer confidence, calibrated on earlier outcomes (`society/calibration.py`).

Each evaluation fits a curve to the agent's held-out answers and stores it in the agent's state directory.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from symphony_fl.storage.folders import write_json

CURVE_FILE = "confidence.json"


def write_curve(home: Path, curve: Sequence[float]) -> None:
    """Save the (offset, slope) that calibrates an agent's confidence, in its state directory."""
    write_json(home / CURVE_FILE, list(curve))


def read_curve(home: Path) -> np.ndarray:
    """Load the (offset, slope) that calibrates an agent's confidence; the identity (0, 1) before any evaluation."""
    file = home / CURVE_FILE
    return np.array(json.loads(file.read_text(encoding="utf-8")) if file.is_file() else (0.0, 1.0))
