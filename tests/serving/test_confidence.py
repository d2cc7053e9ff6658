"""Confidence calibration by the curve in an agent's state directory."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest

from symphony_fl.learning.generation import Generated
from symphony_fl.serving.confidence import CorrectedConfidence, read_curve, write_curve


def _sure(prompts: Sequence[str], **settings: object) -> list[Generated]:
    return [Generated(prompt, 0.9, 1) for prompt in prompts]


def test_stored_curve_calibrates_free_text_but_not_choices(tmp_path: Path) -> None:
    assert CorrectedConfidence(_sure, read_curve(tmp_path))(["a"])[0].confidence == pytest.approx(0.9)
    write_curve(tmp_path, (-np.log(9.0), 1.0))  # odds of 9 to 1 become 1 to 1
    corrected = CorrectedConfidence(_sure, read_curve(tmp_path))
    assert [one.confidence for one in corrected(["a", "b"])] == pytest.approx([0.5, 0.5])
    assert corrected(["a"], choices=["x"])[0].confidence == 0.9
