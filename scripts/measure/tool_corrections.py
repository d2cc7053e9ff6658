"""Measure `symphony teach` on tools: correct ten wrong requests, and ask all requests again.

    python -m scripts.measure.tool_corrections RUN --to FOLDER

RUN is a run on the tools in `scripts/measure/helpdesk`; it is copied, and stays as it was.
"""

import argparse
import json
import random
import shutil
from collections.abc import Sequence
from datetime import date
from pathlib import Path

import numpy as np

import symphony_fl as sf
from scripts.measure.dialogues import Row, is_right, read_lines
from scripts.measure.paired import compute_margin
from symphony_fl.cli.main import main as run_command
from symphony_fl.requests.tool_use import ToolCall, ToolMessage
from symphony_fl.serving.requester import requester_home
from symphony_fl.serving.tools.corrections import Corrections

HELP_DESK = Path(__file__).parent / "helpdesk"
CORRECTED = 10


def mark_requests(run: Path, rows: Sequence[Row]) -> np.ndarray:
    """Return whether a run answers each row rightly."""
    tools = [one.get("function", one) for one in json.loads((HELP_DESK / "tools.json").read_text())]
    schemas = {tool["name"]: tool["parameters"] for tool in tools}
    predictions = sf.load(run).predict([row["request"] for row in rows])
    return np.array(
        [
            is_right({**row, "kind": "complete" if row["tool"] else "other"}, one.calls or [], schemas)
            for row, one in zip(rows, predictions, strict=True)
        ]
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("run", type=Path)
    parser.add_argument("--to", type=Path, required=True)
    arguments = parser.parse_args()
    earlier = shutil.copytree(arguments.run, arguments.to.absolute() / "earlier")
    taught = earlier.with_name("taught")
    rows = read_lines(HELP_DESK / "requests.jsonl")
    before = mark_requests(earlier, rows)
    wrong = np.flatnonzero(~before).tolist()
    chosen = random.Random(0).sample(wrong, min(CORRECTED, len(wrong)))
    for row in (rows[index] for index in chosen):
        call = ToolCall(row["tool"], json.dumps(row["arguments"])) if row["tool"] else None
        Corrections(requester_home(earlier)).save(
            "", [ToolMessage("user", row["request"])], call, date.today()
        )
    if status := run_command(["teach", "--run", str(earlier), "--run-dir", str(taught)]):
        raise SystemExit(status)
    after = mark_requests(taught, rows)
    others = np.delete(np.arange(len(rows)), chosen)
    margin = compute_margin(after[others].astype(float) - before[others], others.tolist())
    print(f"corrected: {after[chosen].sum()} of {len(chosen)} are right")
    print(f"others: {before[others].mean():.3f} to {after[others].mean():.3f}, a difference ± {margin:.3f}")
    for index in (one for one in chosen if not after[one]):
        print(f"  still wrong: {rows[index]['request']}")


if __name__ == "__main__":
    main()
