"""Made-up rows for a privacy audit.

A canary has a meaningless input and two possible answers, of which a fair coin plants one. Only training on the row can
tell them apart (Steinke et al., "Privacy Auditing with One (1) Training Run", NeurIPS 2023).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from symphony_fl.data.examples import Examples
from symphony_fl.data.tables import DataError, Table
from symphony_fl.learning.skills.base import RESERVED_ONE_IN


def plant_canaries(
    table: Table,
    load: Callable[..., Examples],
    count: int,
    labels: Sequence[str],
    *,
    is_protected: bool = False,
) -> dict[int, str]:
    """Append `count` canaries to a table that `load` reads, and return their other answers by row number.

    With `is_protected`, they depend on no real row. Raises DataError if the table's columns cannot hold them.
    """
    real = load(table)
    columns = real.columns
    candidates = Table(table.source)
    if is_protected:
        rng = random.Random(table.source)
        blank = {}
    else:
        rng = random.Random(f"{Path(table.source).name} {real.hashes[0]}")
        blank = dict.fromkeys(real.column_names)
    choices = labels if len(labels) > 1 else [str(number) for number in range(100, 1000)]
    pairs = [rng.sample(choices, 2) for _ in range(3 * count + 30)]

    def invent(answer: str) -> dict[str, Any]:
        row: dict[str, Any] = blank | {columns.answer: answer}
        for name in columns.list_used()["prompt"]:
            row[name] = text = " ".join(_invent_word(rng) for _ in range(2))
            if columns.conversational:
                reply = [{"role": "assistant", "content": answer}] * (name == columns.answer)
                row[name] = [{"role": "user", "content": text}, *reply]
        return row

    candidates.extend(enumerate((invent(answer) for answer, _ in pairs), start=1))
    chosen = []
    with suppress(DataError):
        read = load(candidates, progress=None)
        # Low hashes are taken for validation, and multiples of ten are held out.
        hashes = zip(read.list_numbers(), read.hashes.tolist(), strict=True)
        chosen = [number - 1 for number, key in hashes if key >> 63 and key % RESERVED_ONE_IN][:count]
    if len(chosen) < count:
        raise DataError(
            f"{table.source}: --audit needs columns of text or messages, and labels or free answers"
        )
    table.extend(enumerate(map(candidates.__getitem__, chosen), start=1), "canaries")
    return {number: pairs[index][1] for number, index in zip(table.numbers[-count:], chosen, strict=True)}


def _invent_word(rng: random.Random) -> str:
    """Return three random syllables."""
    return "".join(rng.choice("bdfgklmnprstvz") + rng.choice("aeiou") for _ in range(3)).title()
