"""Time and memory for importing a file of preference pairs of about 500 characters each."""

from __future__ import annotations

import json
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

from symphony_fl.learning.model.free_memory import read_peak_memory

SIZES = (100_000, 1_000_000)  # records; memory must not grow with their number
_WORDS = "An answer is better where it says what was asked, names its source and leaves out all else. " * 2


def imported(count: int) -> dict[str, float]:
    """Import `count` records into an empty store in a fresh process, and return the metrics.

    records, cpu_seconds, seconds    stored records, and the time taken
    before_mb, peak_mb               peak resident memory before and after the import
    file_mb, store_mb                sizes on disk
    """
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "pairs.jsonl"
        with open(file, "w", encoding="utf-8") as lines:
            for index in range(count):
                pair = {
                    "prompt": f"Question {index} of a requester",
                    "chosen": f"{index}: {_WORDS}",
                    "rejected": f"{_WORDS} ({index})",
                }
                lines.write(json.dumps(pair) + "\n")
        with ProcessPoolExecutor(1, get_context("spawn")) as process:
            return process.submit(_measure_import, file).result()


def _measure_import(file: Path) -> dict[str, float]:
    """Import a JSON Lines file of preference pairs into a new feedback store next to it.

    Returns the record count, times, peak memory and file sizes under the keys that `imported` lists.
    """
    from symphony_fl.learning.feedback.records import Provenance
    from symphony_fl.learning.feedback.store import FeedbackStore
    from symphony_fl.learning.feedback.transfer import import_file

    store = FeedbackStore(file.with_suffix(".sqlite"))
    before = _read_peak_mb()
    cpu = time.process_time()
    began = time.perf_counter()
    import_file(store, file, Provenance())
    spent = time.process_time() - cpu
    took = time.perf_counter() - began
    return {
        "records": len(store),
        "cpu_seconds": round(spent, 1),
        "seconds": round(took, 1),
        "before_mb": round(before),
        "peak_mb": round(_read_peak_mb()),
        "file_mb": round(file.stat().st_size / 1e6),
        "store_mb": round(store.path.stat().st_size / 1e6),
    }


def _read_peak_mb() -> float:
    """Return this process's peak resident memory so far, in MB on Linux."""
    return read_peak_memory() / 1e6
