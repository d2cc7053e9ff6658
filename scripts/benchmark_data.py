"""Measure the CPU time and peak memory of loading generated rows, each case in a new process.

python scripts/benchmark_data.py [ROWS ...]
"""

from __future__ import annotations

import argparse
import multiprocessing
import resource
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from symphony_fl.data.examples import load_examples
from symphony_fl.data.partitions import partition_rows


def write_files(folder: Path, rows: int) -> list[Path]:
    """Write the same rows, about 100 characters and one of 77 labels each, in three formats."""
    import pandas

    text = "Hello, parcel {} was due on Monday and has not arrived. Could you tell me where it is right now?"
    frame = pandas.DataFrame(
        ((text.format(row), f"intent_{row % 77}") for row in range(rows)), columns=["text", "label"]
    )
    frame.to_csv(folder / "rows.csv", index=False)
    frame.to_json(folder / "rows.jsonl", orient="records", lines=True)
    frame.to_parquet(folder / "rows.parquet")
    return sorted(folder.iterdir())


def measure_usage() -> str:
    """Return this process's CPU seconds and peak resident memory so far, as table cells."""
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    return f"{time.process_time():.1f} | {peak / 1e6:.0f}"


def measure_file(file: Path) -> str:
    """Load a file and partition it among four agents. Return a table row."""
    examples = load_examples(file, progress=lambda line: print(line, file=sys.stderr))
    loaded = measure_usage()
    partition_rows(examples.first_answers(), 4, "dirichlet")
    return f"| {len(examples):,} | {file.suffix} | {file.stat().st_size / 1e6:.0f} | {loaded} | {measure_usage()} |"


def main() -> None:
    """Print a Markdown table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", type=int, default=[100_000, 1_000_000])
    sizes = parser.parse_args().rows
    print("| Rows | Format | File MB | CPU s | Peak MB | CPU s with partition | Peak MB with partition |")
    print("|---" * 7 + "|")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), max_tasks_per_child=1) as pool:
        for rows in sizes:
            with tempfile.TemporaryDirectory() as folder:
                for file in pool.submit(write_files, Path(folder), rows).result():
                    print(pool.submit(measure_file, file).result(), flush=True)


if __name__ == "__main__":
    main()
