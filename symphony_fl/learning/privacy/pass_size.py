"""The number of records whose separate gradients share a pass, for training and for its estimate."""

from __future__ import annotations

from dataclasses import replace

from symphony_fl.learning.model.memory_budget import MemoryPlan

AT_ONCE = 64  # records per pass, at most
MAX_UNIT_ROWS = 4  # per step, drawn at random; clipping leaves little gain from more
SAMPLED_UNITS = 16  # whose GRPO groups are decoded together
GRADIENT_BYTES = 8  # per record and trained parameter: float32, and one copy
ENTRIES = 1 << 24  # elements of the gradients in a pass on a CPU, which gains nothing from more


def count_sampled_units(*, has_tools: bool) -> int:
    """Return how many units are sampled at once. Episodes of two could affect each other through their tools' state."""
    return 1 if has_tools else SAMPLED_UNITS


def fit_records(plan: MemoryPlan, trained: int, widths: tuple[int, int], rows: int = 1) -> int:
    """Return how many records fit a pass. Each has `rows` rows of these token counts, and `trained` parameters."""
    record_bytes = GRADIENT_BYTES * trained
    records = AT_ONCE
    if plan.shape.device == "cpu":
        records = min(records, 2 + ENTRIES // trained)
    while records > 1:
        remaining = min(plan.pass_bytes, plan.available - records * record_bytes)
        if replace(plan, pass_bytes=remaining).fits("train", rows * records, rows * records, *widths):
            break
        records //= 2
    return records
