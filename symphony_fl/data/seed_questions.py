"""The bundled questions about short passages. They are model-written and in English."""

from __future__ import annotations

import json
from pathlib import Path


def read_seed_questions() -> list[tuple[str, str, str]]:
    """Return each question as (passage, question, answer)."""
    rows = map(json.loads, Path(__file__).with_suffix(".jsonl").read_text(encoding="utf-8").splitlines())
    return [(row["context"], text, answer) for row in rows for text, answer in row["questions"].items()]
